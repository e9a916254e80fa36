"""Runs one scenario on one system, inside the namespaces that main.py created, and prints results as JSON lines."""

import argparse
import dataclasses
import json
import os
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
import disk_scenarios
import doctor_scenarios
import lasting_scenarios
import load_scenarios
import member_scenarios
import network_scenarios
import pair_scenarios
from testbed import Testbed

MODULES = (
    disk_scenarios,
    load_scenarios,
    network_scenarios,
    member_scenarios,
    lasting_scenarios,
    doctor_scenarios,
    pair_scenarios,
)
SCENARIOS = {scenario.name: scenario for module in MODULES for scenario in module.SCENARIOS}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("scenario", "system", "binary"):
        parser.add_argument(name)
    parser.add_argument("directory", type=Path)
    parser.add_argument("scale", type=float)
    parser.add_argument("cgroup", type=Path, nargs="?")
    options = parser.parse_args()

    os.environ["DATA_DIR"] = os.environ["TMPDIR"] = str(options.directory)
    subprocess.run(["ip", "link", "set", "dev", "lo", "up"], check=True)
    # The threads that route packets and release syncs must not wait long for the interpreter.
    sys.setswitchinterval(0.001)
    with Testbed(options.binary, options.system == "etcd", options.directory, options.scale, options.cgroup) as bed:
        for measurement in SCENARIOS[options.scenario].run(bed):
            print(json.dumps({"measurement": dataclasses.asdict(measurement)}), flush=True)
        print(json.dumps({"writes": bed.lost_writes()}), flush=True)


if __name__ == "__main__":
    main()
