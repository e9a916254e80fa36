"""Follows docs/operating/membership.md."""

import shutil

from .lab import Lab, find
from .machine import stop


def test_replace(lab):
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
    assert lab.check() == cluster_id
    assert lab.admin.run(lab["membership:list"]).split().count("started") == 3
    c.run(lab["membership:health"])


def test_add_and_remove(lab):
    d = lab.add_machine("d", "10.0.0.4")
    cluster_id = start(lab)
    lab.admin.run(lab["membership:add"])
    d.start(lab["membership:start-added"])
    assert lab.check(*lab.members, d) == cluster_id

    lab.admin.run(lab["membership:remove"])
    d.wait_for_exit()
    shutil.rmtree(d.data_dir)
    lab.check()

    lab.admin.run(lab["membership:add-learner"])
    d.start(lab["membership:start-added"])
    lab.wait_for_log(d, "ready to serve client requests")
    find(r" learner +http://10.0.0.4:2380", lab.admin.run(lab["membership:list"]))
    lab.admin.run(lab["membership:promote"])
    assert lab.check(*lab.members, d) == cluster_id


def test_move_one(lab):
    c = lab.members[2]
    cluster_id = start(lab)
    stop(c)
    lab.wait_until_ready(lab.members[0])
    lab.admin.run(lab["membership:update"])
    c.move("10.0.0.9")
    c.start(lab["membership:start-moved"])
    assert lab.check() == cluster_id


def test_move_all(lab):
    cluster_id = start(lab)
    stop(*lab.members)
    for number, member in enumerate(lab.members, 1):
        member.move(f"10.0.1.{number}")
    for member in lab.members:
        member.start(member.own(lab["membership:start-all-moved"]))
    for member in lab.members:
        lab.wait_until_ready(member)
    lab.admin.run(lab["membership:update-all"])
    assert lab.check() == cluster_id


def test_self_managed(lab):
    lab.members = [lab.add_machine(f"almadia-{ordinal}", f"10.0.0.1{ordinal}") for ordinal in range(3)]
    step = lab["membership:start-self-managed"]
    for member in lab.members:
        member.start(step.replace("almadia-0", member.name).replace("10.0.0.10", member.address))
    cluster_id = lab.check()
    lab.members[0].lose_disk()
    lab.members[0].start(step)
    assert lab.check() == cluster_id


def start(lab: Lab) -> str:
    lab.admin.run(lab["membership:endpoints"])
    return lab.start()
