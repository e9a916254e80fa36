"""Reads the manual's code blocks with their markers: `<!-- step: NAME -->` or `<!-- exempt: REASON -->`."""

import dataclasses
import re
import textwrap
from collections.abc import Iterator
from pathlib import Path

from .outcome import fail

ROOT = Path(__file__).resolve().parents[2]
# Every other page of docs/operating is checked, so a new page is checked by default.
UNCHECKED_PAGES = {
    "doctor": "diagnosis; the drill in tests/doctor runs its commands",
    "failure-modes": "measurements",
    "kubernetes": "needs Kubernetes",
    "large-clusters": "scaling reads, mostly on Kubernetes",
    "monitoring": "diagnosis",
    "quotas": "limits for clients",
    "runbooks": "diagnosis",
    "troubleshooting": "diagnosis",
}
BLOCK = re.compile(
    r"^(?:[ >]*<!-- (?P<marker>step|exempt): (?P<value>\S[^\n]*) -->\n)?"
    r"[-*\d. >]*(?P<fence>`{3,}|~{3,})(?P<language>[^\n]*)\n(?P<text>.*?)^[ >]*(?P=fence) *$",
    re.MULTILINE | re.DOTALL,
)


@dataclasses.dataclass(frozen=True)
class Step:
    name: str
    location: str
    commands: str
    # The lines of a `console` block that are not commands.
    output: list[str]

    def replace(self, example: str, value: object) -> Step:
        """Substitutes a value that the reader has to supply, such as a time or a public key."""
        if example not in self.commands:
            fail(f"{self.location}: step {self.name} does not contain `{example}`")
        return dataclasses.replace(self, commands=self.commands.replace(example, str(value)))

    def for_member(self, name: str, address: str) -> Step:
        """Adapts the example for member `a` to another member. The entries of --initial-cluster stay unchanged."""
        commands = re.sub(r"(?<=--name )a\b(?!-)|\ba(?=-server|-peer)", name, self.commands)
        commands = re.sub(r"(?<!=http://)(?<!=https://)\b10\.0\.[01]\.1\b", address, commands)
        return dataclasses.replace(self, commands=commands)


def checked_pages(docs: Path) -> list[Path]:
    operating = [page for page in sorted(docs.glob("operating/*.md")) if page.stem not in UNCHECKED_PAGES]
    return [*operating, docs / "tutorial.md"]


def read_steps(docs: Path) -> dict[str, Step]:
    """Returns the steps by PAGE:NAME. Fails if a code block of a checked page has no marker."""
    steps: dict[str, Step] = {}
    checked = checked_pages(docs)
    for page in [*checked, docs / "install.md"]:
        for step in page_steps(page, require_markers=page in checked):
            # The other steps of install.md need the release files.
            if page not in checked and step.name != "install:three-members":
                continue
            if steps.setdefault(step.name, step) is not step:
                fail(f"{step.location}: duplicate step {step.name}")
    return steps


def page_steps(page: Path, require_markers: bool) -> Iterator[Step]:
    text = page.read_text()
    for block in BLOCK.finditer(text):
        location = f"{page.name}:{len(text[: block.start()].splitlines()) + 1}"
        if block["marker"] == "step":
            body = textwrap.dedent(block["text"])
            commands, output = _split_console(body) if block["language"] == "console" else (body, [])
            if not commands.strip():
                fail(f"{location}: the step has no command")
            yield Step(f"{page.stem}:{block['value']}", location, commands.strip(), output)
        elif block["marker"] == "exempt":
            for script in re.findall(r"(?:scripts|tests)/[\w/.-]*\w", block["value"]):
                if not (ROOT / script).exists():
                    fail(f"{location}: the exemption names {script}, which does not exist")
        elif require_markers:
            fail(f"{location}: unmarked code block; put <!-- step: NAME --> or <!-- exempt: REASON --> above it")


def _split_console(text: str) -> tuple[str, list[str]]:
    command = re.compile(r"^\$ ((?:.*\\\n)*.*\n)", re.MULTILINE)
    return "".join(command.findall(text)), command.sub("", text).splitlines()
