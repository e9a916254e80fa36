"""On a healthy cluster, no run of `almadia doctor` reports a problem or refuses a stop."""

import itertools
import json
import time

import pytest

from lib.control_plane import ControlPlane
from lib.probe import repeated
from lib.tools import conda_program
from tests.failures.doctor import begin

pytestmark = pytest.mark.alone


def expect_no_objection(doctor):
    bed, problems, refusals = doctor.bed, 0, 0
    count = bed.scaled(100)
    for member in itertools.islice(itertools.cycle(bed.cluster), count):
        done = doctor.almadia("doctor", "--can-stop", member.name, "-o", "json", check=False)
        is_healthy = json.loads(done.stdout)["healthy"]
        problems, refusals = problems + (not is_healthy), refusals + bool(done.returncode)
        if done.returncode or not is_healthy:
            print(done.stdout)
        time.sleep(0.3)
    bed.timeouts(f"problems in {count} runs", problems)
    bed.timeouts(f"refused stops in {count} runs", refusals)


def test_idle(bed):
    expect_no_objection(begin(bed, volume_mib=None)[0])


@pytest.mark.isolated(prepare=lambda: conda_program("kube-apiserver", ControlPlane.package))
def test_under_api_server(bed, start_control_plane):
    """The API server compacts, and its clients create, update and delete objects."""

    def change():
        path = "/api/v1/namespaces/default/configmaps"
        plane.request("POST", path, {"metadata": {"name": "a"}})
        plane.request("PATCH", f"{path}/a", {"data": {"key": "value" * 1000}})
        plane.request("DELETE", f"{path}/a")

    doctor, leader, _, _ = begin(bed, volume_mib=None)
    plane = start_control_plane(bed.cluster, "--etcd-compaction-interval=5s")
    plane.start_controllers()
    before = leader.revision()
    with repeated(change, 0.2):
        expect_no_objection(doctor)
        doctor.is_healthy()
    assert leader.revision() > before
    assert {"busiest_client", "failure_tolerance", "backup", "undo_reach"} <= set(doctor.kinds())
