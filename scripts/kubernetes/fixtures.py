#!/usr/bin/env python3
"""Checks that `kube get` turns each of Kubernetes' own protobuf fixtures into the JSON beside it. Needs Go.

The fixtures of k8s.io/api set every field of every kind in every version.
"""

import base64
import difflib
import json
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lib.cluster import Cluster
from lib.kubernetes_source import module_directory
from lib.member import ALMADIA
from lib.outcome import fail, make_timeouts_retryable

# The decoder takes the kind from the value, so one key serves for all.
KEY = base64.b64encode(b"/registry/pods/default/fixture").decode()


def main() -> None:
    make_timeouts_retryable()
    count = 0
    differences: list[str] = []
    with Cluster(1) as cluster:
        cluster.start()
        get = [ALMADIA, "kube", "get", "pod/fixture", "--full", "-o=json", f"--endpoints={cluster.endpoints}"]
        for fixture in sorted(module_directory("api").glob("testdata/HEAD/*.pb")):
            expected = json.loads(fixture.with_suffix(".json").read_text())
            # Options and responses have no object metadata, and are never stored.
            if "uid" not in expected.get("metadata", {}):
                continue
            # The API server adds the type of each claim when it serves a StatefulSet.
            if fixture.stem == "apps.v1.StatefulSet":
                expected["spec"]["volumeClaimTemplates"][0] |= {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
            written = cluster[0].call("kv/put", key=KEY, value=base64.b64encode(fixture.read_bytes()).decode())
            expected["metadata"]["resourceVersion"] = written["header"]["revision"]
            actual = json.loads(subprocess.check_output([*get, "--timeout=60s"]))
            theirs, ours = (json.dumps(one, indent=1, sort_keys=True).splitlines() for one in (expected, actual))
            differences += difflib.unified_diff(theirs, ours, fixture.name, "kube get", lineterm="")
            count += 1
    if differences or not count:
        fail("\n".join(differences[:200]) or "the module has no fixtures")
    print(f"all {count} fixtures are decoded to their JSON")


if __name__ == "__main__":
    main()
