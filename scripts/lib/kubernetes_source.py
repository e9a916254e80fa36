"""Downloads the Go modules that define the Kubernetes API."""

import json
import shutil
import subprocess
from pathlib import Path

from lib.outcome import skip

# The releases from which the schema of almadia-kube is generated, newest first. The older ones add what was removed.
VERSIONS = ("v0.37.0", "v0.36.0", "v0.35.0")


def module_directory(name: str, version: str) -> Path:
    """Returns the source of k8s.io/NAME in Go's module cache."""
    module = f"k8s.io/{name}@{version}"
    if not shutil.which("go"):
        skip(f"{module} needs Go to be downloaded")
    done = subprocess.run(["go", "mod", "download", "-json", module], capture_output=True, text=True, check=False)
    return skip(f"{module} is unavailable") if done.returncode else Path(json.loads(done.stdout)["Dir"])
