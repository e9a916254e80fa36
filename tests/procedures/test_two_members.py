"""Follows docs/operating/two-members.md."""

from lib.manual import Step
from lib.witness import state_in

from .lab import Lab, find
from .machine import Machine, stop


def test_replace_and_recover(lab):
    a, b = start(lab)
    find(r"\bprotected\b", a.run(lab["two-members:status"]))
    b.lose_disk()
    wait_for_state(lab, "degraded", a)
    lab.wait_until_ready(a)
    lab.write(a)
    a.run(lab["two-members:remove"])
    old_id = add_second(lab)

    saved = lab.data
    leave_waiting(lab)
    b.run("rm -r /var/lib/almadia/data")
    # The chart's recovery needs this value.
    lab.wait_for_log(a, "survivor=a@")
    stop(a)
    a.start(lab["two-members:force"])
    lab.data = saved
    lab.check(a)
    assert add_second(lab) != old_id


def test_shut_down_and_change_witness(lab):
    _, b = start(lab)
    step = lab["two-members:start"]
    leave_waiting(lab)
    b.start(b.own(step))
    lab.check()
    restart_each(lab, step.replace("shop-17", "elsewhere"))
    wait_for_state(lab, "protected", *lab.members)
    restart_each(lab, step.replace(find(r"--witness \S+", step.commands), ""))


def test_self_managed(lab):
    start_store(lab)
    lab.members = [lab.add_machine(f"almadia-{ordinal}", f"10.0.0.1{ordinal}") for ordinal in range(2)]
    flag = find(r"--witness \S+", lab["two-members:start"].commands)
    step = lab["membership:start-self-managed"].replace("--cluster-size 3", f"--cluster-size 2 {flag}")
    for member in lab.members:
        member.start(step.replace("almadia-0", member.name).replace("10.0.0.10", member.address))
    cluster_id = lab.check()
    wait_for_state(lab, "protected", *lab.members)
    lab.members[0].lose_disk()
    lab.members[0].start(step)
    wait_for_state(lab, "protected", *lab.members)
    assert lab.check() == cluster_id


def start_store(lab: Lab) -> None:
    central = lab.add_machine("central", "10.0.0.50")
    step = central.own(lab["install:three-members"])
    central.start(step.replace(find(r"--initial-cluster (\S+)", step.commands), "central=http://10.0.0.50:2380"))
    lab.wait_until_ready(central)


def start(lab: Lab) -> list[Machine]:
    start_store(lab)
    lab.members = lab.members[:2]
    lab.members[0].run(lab["two-members:check"])
    lab.start("two-members:start")
    wait_for_state(lab, "protected", *lab.members)
    return lab.members


def wait_for_state(lab: Lab, state: str, *members: Machine) -> None:
    lab.wait(f"the state {state}", lambda: all(state_in(lab.client(m).page("/metrics")) == state for m in members))


def add_second(lab: Lab) -> str:
    a, b = lab.members
    a.run(lab["two-members:add"])
    lab.write(a)
    b.start(lab["two-members:join"])
    wait_for_state(lab, "protected", a, b)
    return lab.check()


def leave_waiting(lab: Lab) -> None:
    """Stops `a`, writes, stops `b`, and starts only `a`."""
    a, b = lab.members
    stop(a)
    wait_for_state(lab, "degraded", b)
    lab.write(b)
    stop(b)
    a.start(lab["two-members:start"])
    lab.wait_for_log(a, "waiting for b")


def restart_each(lab: Lab, step: Step) -> None:
    for member in lab.members:
        stop(member)
        member.start(member.own(step))
        lab.check()
