"""Follows docs/operating/security.md."""

import secrets

import pytest

from .machine import stop


@pytest.mark.parametrize("removal", ["del /leaked", "put /leaked revoked"], ids=["delete", "overwrite"])
def test_remove_leaked_value(lab, removal):
    a, b, c = lab.members
    d, value = lab.add_machine("d", "10.0.0.4"), secrets.token_urlsafe(12)

    def files_with_value(*machines):
        # A running member may remove a file during the search.
        return "".join(machine.run(f"grep -rlsF -e {value} /var/lib/almadia || true") for machine in machines)

    lab.start()
    a.run(f"almadia compact {lab.client(a).put('/leaked', value)}; almadia defrag --cluster")
    lab.client(a).put("/leaked", value)
    assert all(directory in files_with_value(a) for directory in ("/wal/", "/seg/"))
    stop(c)
    a.run(f"almadia {removal}")
    lab.write()
    lab.data = lab.client(a).get_prefix()
    a.run(lab["security:remove-value"].replace("4711", lab.revision), code=1)
    assert not files_with_value(a, b)

    c.start(c.own(lab["install:three-members"]))
    lab.check()
    c.run("almadia defrag")
    lab.wait_for_log(c, "installed snapshot")
    a.run(lab["membership:add"])
    d.start(lab["membership:start-added"])
    lab.check(a, b, c, d)
    assert not files_with_value(a, b, c, d)
