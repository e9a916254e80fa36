"""Runs the steps of a GitHub workflow file, each job on a new machine and in a clean clone.

It knows only the syntax that our workflows use, and rejects all other syntax: to ignore a key such as
`continue-on-error` would hide that GitHub publishes after a failure. It applies no time limits.
"""

import dataclasses
import fnmatch
import re
import secrets
import shutil
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from lib.outcome import fail, skip
from lib.process import run

from .machine import HOME, USER_ID, Machine

# With a capital letter, which the name of an image must not have.
OWNER, ACTOR = "Example", "maintainer"
WORKSPACE = f"{HOME}/almadia"

WORKFLOW_KEYS = {"name", "on", "permissions", "concurrency", "jobs"}
JOB_KEYS = {"needs", "runs-on", "timeout-minutes", "permissions", "env", "steps"}
STEP_KEYS = {"name", "if", "uses", "with", "run", "env"}
# The actions that have a stand-in, with the inputs that it accepts.
ACTIONS = {
    "actions/checkout": {"persist-credentials"},
    "actions/setup-go": {"go-version-file", "cache"},
    "actions/setup-python": {"python-version-file"},
    "actions/upload-artifact": {"name", "path"},
    "mamba-org/setup-micromamba": {"init-shell"},
}

GH = """#!/bin/bash -eu
echo "STAND-IN: gh $1 $2"
[[ "$1 $2" = "release create" && $3 = "$GITHUB_REF_NAME" && ${*: -2:1} = --notes-file && -s ${*: -1} ]]
[ "$GH_TOKEN" = "$(cat ~/.token-for-contents)" ]
mkdir ~/release
cp "${@:4:$#-5}" ~/release
"""


@dataclasses.dataclass
class Result:
    # Names of steps. An action without a name has its own.
    passed: list[str] = dataclasses.field(default_factory=list)
    failed: list[str] = dataclasses.field(default_factory=list)
    stand_ins: set[str] = dataclasses.field(default_factory=set)
    output: str = ""


@dataclasses.dataclass
class Runner:
    origin: Path
    # Receives the release's files in `release`, and each uploaded artifact under its name.
    uploads: Path
    new_machine: Callable[[], Machine]
    # The repository's variables.
    variables: Mapping[str, str] = dataclasses.field(default_factory=dict)
    # The registry's password, which is the token only of a job with the permission `packages: write`.
    token: str = "unused"

    def run(self, name: str, event: str, ref: str) -> Result:
        """Runs the workflow as it is committed at `ref`, which is a tag for the event `push`."""
        import yaml

        text = run("git", "-C", self.origin, "show", f"{ref}:.github/workflows/{name}").stdout
        # This loader keeps every scalar as text. The others read the key `on` as a boolean.
        workflow = yaml.load(text, yaml.BaseLoader)
        check_syntax(workflow)
        tags = workflow["on"]["push"]["tags"] if event == "push" else ["*"]
        if event not in workflow["on"] or not any(fnmatch.fnmatchcase(ref, pattern) for pattern in tags):
            fail(f"{event} of {ref} does not start {name}")
        result = Result()
        has_passed: dict[str, bool] = {}
        for job_name, job in workflow["jobs"].items():
            needs = job.get("needs", [])
            has_passed[job_name] = False
            if all(has_passed[other] for other in ([needs] if isinstance(needs, str) else needs)):
                print(f"=== {name}: job {job_name}", flush=True)
                has_passed[job_name] = self._run_job({"permissions": workflow["permissions"], **job}, ref, result)
        return result

    def _run_job(self, job: Any, ref: str, result: Result) -> bool:
        token = self.token if job["permissions"].get("packages") == "write" else secrets.token_hex()
        contexts = {"github.token": token} | {f"vars.{name}": value for name, value in self.variables.items()}
        env = {"CI": "true", "GITHUB_REF_NAME": ref, "GITHUB_ACTOR": ACTOR, "GITHUB_REPOSITORY_OWNER": OWNER}
        env |= {"RUNNER_TEMP": f"{HOME}/temp"}
        has_failed = False
        with self.new_machine() as machine:
            run(*machine.command(f"mkdir temp {WORKSPACE}"))
            machine.write("bin/gh", GH, 0o755)
            machine.write(".token-for-contents", token if job["permissions"].get("contents") == "write" else "none")
            for step in job["steps"]:
                if ("if" in step) != has_failed:
                    continue
                title, code = step.get("name") or step.get("uses") or step["run"], 0
                print(f"=== {title}{' (STAND-IN)' if 'uses' in step else ''}", flush=True)
                if "uses" in step:
                    result.stand_ins.add(action := step["uses"].partition("@")[0])
                    self._stand_in(action, step.get("with", {}), machine, ref)
                else:
                    settings = job.get("env", {}) | step.get("env", {})
                    settings = {name: expand(value, contexts) for name, value in settings.items()}
                    code, output = machine.stream(expand(step["run"], contexts), env | settings, WORKSPACE)
                    result.output += output
                (result.failed if code else result.passed).append(title)
                has_failed |= code != 0
            if (machine.home / "release").exists():
                result.stand_ins.add("gh release create")
                shutil.copytree(machine.home / "release", self.uploads / "release")
        return not has_failed

    def _stand_in(self, action: str, inputs: Mapping[str, str], machine: Machine, ref: str) -> None:
        workspace = machine.home / Path(WORKSPACE).name
        match action:
            case "actions/checkout":
                shutil.rmtree(workspace)
                run("git", "clone", "--depth=1", f"--branch={ref}", self.origin.as_uri(), workspace, umask=0o022)
                run("chown", "-R", f"{USER_ID}:{USER_ID}", workspace)
            case "actions/setup-go":
                run(*machine.command(f"grep '^go ' {inputs['go-version-file']}", directory=WORKSPACE))
                machine.env["PATH"] += f":{Path(host_program('go')).parent}"
            case "actions/setup-python":
                machine.env["PATH"] = f"{Path(sys.base_prefix).resolve()}/bin:{machine.env['PATH']}"
                has_version = f'python3 --version | grep -F "Python $(cat {inputs["python-version-file"]})."'
                if run(*machine.command(has_version, directory=WORKSPACE), code=None).returncode:
                    skip("the workflow's version of Python must be installed outside the home directories")
            case "mamba-org/setup-micromamba":
                machine.write("bin/micromamba", Path(host_program("micromamba")).read_bytes(), 0o755)
            case "actions/upload-artifact":
                # The action reads the files as the user.
                run(*machine.command(f"cp -r {inputs['path']} ~/artifact", directory=WORKSPACE))
                shutil.copytree(machine.home / "artifact", self.uploads / inputs["name"])


def host_program(name: str) -> str:
    return str(Path(shutil.which(name) or skip(f"{name} is not installed")).resolve())


def check_syntax(workflow: Any) -> None:
    unknown = set(workflow) - WORKFLOW_KEYS
    for job in workflow["jobs"].values():
        unknown |= set(job) - JOB_KEYS
        for step in job["steps"]:
            unknown |= set(step) - STEP_KEYS
            if step.get("if", "failure()") != "failure()":
                unknown.add(f"if: {step['if']}")
            if (action := step.get("uses", "").partition("@")[0]) and action not in ACTIONS:
                unknown.add(action)
            unknown |= set(step.get("with", {})) - ACTIONS.get(action, set())
    if unknown:
        fail(f"the runner does not implement {sorted(unknown)}")


def expand(text: str, contexts: Mapping[str, str]) -> str:
    """Evaluates `${{ NAME }}` and `${{ NAME || 'DEFAULT' }}`. It never takes a default, which names a real service."""

    def evaluate(expression: re.Match[str]) -> str:
        found = re.fullmatch(r" *([\w.]+) *(\|\| *'[^']*' *)?", expression[1])
        return contexts[found[1]] if found and found[1] in contexts else fail(f"cannot evaluate {expression[0]}")

    return re.sub(r"\$\{\{(.*?)\}\}", evaluate, text)
