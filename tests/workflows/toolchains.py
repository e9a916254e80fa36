"""Creates machines that have either rustup, or a prebuilt binary in place of the compiler."""

import dataclasses
import os
from pathlib import Path

from lib.process import run
from lib.tools import install, libraries

from .machine import HOME, Machine
from .runner import host_program

PREBUILT = f"{HOME}/bin/prebuilt"
# A release contains only static programs, and compressing an unoptimized binary for every package would take minutes.
LAUNCHER = f"""#include <unistd.h>
int main(int count, char **arguments) {{ execv("{PREBUILT}", arguments); return 127; }}
"""
CARGO = """#!/bin/bash -eu
case $1 in
    test) echo "NOT RUN: cargo $*"; exit "$TEST_EXIT_CODE" ;;
    xtask) [ "$2" = dist ]; echo "NOT RUN: cargo xtask, and the PGO training"; TRAIN=0 exec scripts/dist.sh "${@:3}" ;;
    build | zigbuild) echo "NOT RUN: cargo $*"; install -D ~/launcher "target/${*: -1}/release/almadia" ;;
    tree) echo "NOT RUN: cargo tree, so the packages list no crate's licence" >&2 ;;
    metadata) echo '{"packages": []}' ;;
    *) echo "cargo $1 has no replacement" >&2; exit 1 ;;
esac
"""


class Rustup:
    """The workflow installs the toolchain and compiles everything."""

    def new_machine(self) -> Machine:
        install("need_packages cc=gcc make=make perl=perl")
        rustup = Path(host_program("rustup")).read_bytes()
        machine = Machine({}, storage=os.environ.get("DATA_DIR", "/var/tmp"))
        machine.write(".cargo/bin/rustup", rustup, 0o755)
        run(*machine.command("for name in cargo rustc rustdoc; do ln -s rustup .cargo/bin/$name; done"))
        # Leaves out the tens of thousands of files of Rust's documentation.
        run(*machine.command("rustup set profile minimal"))
        return machine

    def programs(self) -> dict[str, str]:
        return {}

    def volumes(self) -> list[str]:
        return []


@dataclasses.dataclass
class Prebuilt:
    """Nothing is compiled or tested. For both architectures, the packages contain a launcher of this binary."""

    binary: str
    test_exit_code: int = 0

    def new_machine(self) -> Machine:
        machine = Machine(self.programs())
        machine.write(".cargo/bin/cargo", CARGO, 0o755)
        machine.write(".cargo/bin/rustup", '#!/bin/sh\necho "NOT RUN: rustup $*"\n', 0o755)
        machine.env["TEST_EXIT_CODE"] = str(self.test_exit_code)
        run(*machine.command("cc -static -xc -o launcher -"), input=LAUNCHER)
        return machine

    def programs(self) -> dict[str, str]:
        """Returns what a machine needs to run the launcher."""
        return {Path(PREBUILT).name: self.binary}

    def volumes(self) -> list[str]:
        """Returns what a container needs to run the launcher, each as FILE:PLACE."""
        return [f"{PREBUILT}:{PREBUILT}", *(f"{file}:{place}" for place, file in libraries(self.binary).items())]
