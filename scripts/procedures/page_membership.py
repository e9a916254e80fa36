"""Follows docs/operating/membership.md."""

import shutil

from lab import Lab, expect, find, scenario
from machine import stop


@scenario
def replace(lab: Lab) -> None:
    a, b, c = lab.members
    cluster_id = start(lab)
    c.lose_disk()
    lab.wait_until_ready(a)
    lab.wait_until_ready(b)
    find(r"^10.0.0.3:2379 +no ", lab.admin.run(lab["membership:health"], code=1))
    lab.admin.run(lab["membership:remove-failed"])
    lab.check(a, b)
    lab.admin.run(lab["membership:add-replacement"])
    c.start(lab["membership:start-replacement"])
    expect("cluster ID", lab.check(), cluster_id)
    expect("started members", lab.admin.run(lab["membership:list"]).split().count("started"), 3)
    c.run(lab["membership:health"])


@scenario
def add_and_remove(lab: Lab) -> None:
    d = lab.add_machine("d", "10.0.0.4")
    cluster_id = start(lab)
    lab.admin.run(lab["membership:add"])
    d.start(lab["membership:start-added"])
    expect("cluster ID", lab.check(*lab.members, d), cluster_id)

    lab.admin.run(lab["membership:remove"])
    d.wait_for_exit()
    shutil.rmtree(d.data_dir)
    lab.check()

    lab.admin.run(lab["membership:add-learner"])
    d.start(lab["membership:start-added"])
    lab.wait_for_log(d, "ready to serve client requests")
    find(r" learner +http://10.0.0.4:2380", lab.admin.run(lab["membership:list"]))
    lab.admin.run(lab["membership:promote"])
    expect("cluster ID", lab.check(*lab.members, d), cluster_id)


@scenario
def move_one(lab: Lab) -> None:
    c = lab.members[2]
    cluster_id = start(lab)
    stop(c)
    lab.wait_until_ready(lab.members[0])
    lab.admin.run(lab["membership:update"])
    c.move("10.0.0.9")
    c.start(lab["membership:start-moved"])
    expect("cluster ID", lab.check(), cluster_id)


@scenario
def move_all(lab: Lab) -> None:
    cluster_id = start(lab)
    stop(*lab.members)
    for number, member in enumerate(lab.members, 1):
        member.move(f"10.0.1.{number}")
    for member in lab.members:
        member.start(member.own(lab["membership:start-all-moved"]))
    for member in lab.members:
        lab.wait_until_ready(member)
    lab.admin.run(lab["membership:update-all"])
    expect("cluster ID", lab.check(), cluster_id)


@scenario
def self_managed(lab: Lab) -> None:
    lab.members = [lab.add_machine(f"almadia-{ordinal}", f"10.0.0.1{ordinal}") for ordinal in range(3)]
    step = lab["membership:start-self-managed"]
    for member in lab.members:
        member.start(step.replace("almadia-0", member.name).replace("10.0.0.10", member.address))
    cluster_id = lab.check()
    lab.members[0].lose_disk()
    lab.members[0].start(step)
    expect("cluster ID", lab.check(), cluster_id)


def start(lab: Lab) -> str:
    lab.admin.run(lab["membership:endpoints"])
    return lab.start()
