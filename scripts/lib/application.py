"""Runs the processes of an application that keeps its data in a cluster."""

import contextlib
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from .cluster import Cluster
from .process import Process, Supervised


class Application(contextlib.ExitStack, Supervised):
    """Leaving the `with` block kills the processes."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__()
        self.cluster, self.directory = cluster, Path(tempfile.mkdtemp(dir=cluster.root))
        # Those that must be running.
        self.processes: dict[str, Process] = {}

    def spawn(self, name: str, command: Sequence[object], **options: Any) -> Process:
        self.processes[name] = self.enter_context(Process(command, self.directory, **options))
        return self.processes[name]

    def check_running(self) -> None:
        self.cluster.check_running()
        for process in list(self.processes.values()):
            process.check_running()
