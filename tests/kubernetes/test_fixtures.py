"""Checks that `kube get` turns each of Kubernetes' own protobuf fixtures into the JSON beside it. Needs Go.

The fixtures of k8s.io/api set every field of every kind in every version.
"""

import json

import pytest

from lib.kubernetes_source import VERSIONS, module_directory
from tests.fixtures.commands import cli

from .objects import canonical

pytestmark = pytest.mark.retry_timeouts

# The decoder takes the kind from the value, so one key serves for all.
KEY = "/registry/pods/default/fixture"


def test_protobuf_fixtures(start_cluster):
    cluster = start_cluster(1)
    paths = (path for version in VERSIONS for path in module_directory("api", version).glob("testdata/HEAD/*.pb"))
    # Most fixtures are the same in all releases.
    for fixture in {path.read_bytes(): path for path in sorted(paths)}.values():
        expected = json.loads(fixture.with_suffix(".json").read_text())
        # Options and responses have no object metadata, and are never stored.
        if "uid" not in expected.get("metadata", {}):
            continue
        # The API server adds the type of each claim when it serves a StatefulSet.
        if fixture.stem == "apps.v1.StatefulSet":
            expected["spec"]["volumeClaimTemplates"][0] |= {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
        expected["metadata"]["resourceVersion"] = str(cluster[0].put(KEY, fixture.read_bytes()))
        actual = json.loads(cli(cluster, "kube", "get", "pod/fixture", "--full", "-o=json").stdout)
        assert canonical(actual) == canonical(expected), fixture
    assert cluster[0].get(KEY), "the module has no fixtures"
