#!/usr/bin/env python3
"""Makes mistakes on a real API server and controller manager, and repairs each with one `almadia kube undo`.

Usage: undo-by-name.py [--short] [--encrypted] [--rounds COUNT] [PART...]

The parts are `rounds` (a namespace of 800 objects with owner chains, undone 0 to 10 s after its deletion, 20 times),
`mistakes` (deletions of several kinds, and a bad apply) and `retired` (an encryption key and a version of a custom
resource that the API server no longer has). Needs micromamba and openssl.
"""

import argparse
import json
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lib.cluster import Cluster
from lib.control_plane import ControlPlane
from lib.outcome import fail, make_timeouts_retryable
from lib.undo_drill import (
    DEFINITIONS,
    PATHS,
    almadia,
    check_objects,
    create,
    define,
    encryption_flags,
    has_pods,
    objects,
    populate,
)

PARTS = ("rounds", "mistakes", "retired")
NAMESPACE = "/api/v1/namespaces/{}"
DELAY_SECONDS_MAX = 10
CONCURRENT_ROUNDS = 4


class Drill:
    """Remembers what each namespace must contain, so that all of them share the final waiting period."""

    def __init__(self, kubernetes: ControlPlane) -> None:
        self.kubernetes = kubernetes
        self.expected: dict[str, dict[str, Any]] = {}

    def prepare(self, namespace: str, owner: Any = None) -> None:
        populate(self.kubernetes, namespace, owner)
        self.remember(namespace)

    def remember(self, namespace: str) -> None:
        self.expected[namespace] = objects(self.kubernetes, namespace)

    def delete(self, path: str) -> None:
        self.kubernetes.request("DELETE", path)
        self.until_gone(path)

    def until_gone(self, path: str) -> None:
        self.until(path, lambda found: found is None)

    def until(self, path: str, holds: Callable[[Any], object]) -> None:
        def probe() -> bool:
            time.sleep(0.25)
            return bool(holds(self.kubernetes.get(path)))

        with self.kubernetes.one_connection():
            self.kubernetes.wait_for(path, probe, 600)

    def until_listed(self, *more_paths: str) -> None:
        """After a start, the API server responds with 429 until it has filled the cache of a resource."""
        for path in (*more_paths, *(path.format("default") for path in PATHS.values())):
            self.until(path, bool)

    def undo(self, *words: str) -> str:
        return almadia(self.kubernetes.cluster, "kube", "undo", *words, "--yes").stdout

    def check(self, namespace: str, when: str) -> None:
        found = self.kubernetes.get(NAMESPACE.format(namespace))
        if not found or (found["status"]["phase"], found["spec"]) != ("Active", {"finalizers": ["kubernetes"]}):
            fail(f"the namespace {namespace} is not intact {when}: {found}")
        check_objects(self.kubernetes, namespace, self.expected[namespace], when)

    def large_namespace(self, number: int, delay: float, count: int) -> None:
        """The delay counts from the end of the deletion in even rounds, and from the request in odd ones."""
        kubernetes, name = self.kubernetes, f"round-{number}"
        with kubernetes.one_connection():
            populate(kubernetes, name)
            for chain in range(count // 4):
                top = create(kubernetes, name, "Widget", f"top-{chain}", spec={"size": chain})
                middle = create(kubernetes, name, "Widget", f"middle-{chain}", top)
                settings = create(kubernetes, name, "ConfigMap", f"settings-{chain}", middle, data={"a": str(chain)})
                create(kubernetes, name, "Secret", f"shared-{chain}", settings, top, stringData={"a": str(chain)})
            self.remember(name)
        kubernetes.request("DELETE", NAMESPACE.format(name))
        if number % 2 == 0:
            self.until_gone(NAMESPACE.format(name))
        time.sleep(delay)
        started = time.monotonic()
        output = self.undo(f"namespace/{name}", "-o", "json")
        seconds, summary = time.monotonic() - started, json.loads(output.splitlines()[-1])
        self.check(name, "after the undo")
        print(
            f"{name}, {delay:.1f} s after the {'request' if number % 2 else 'deletion'}: {summary['restored']} restored"
            f" ({output.count('deleted again')} again), {summary['reverted']} reverted in {seconds:.0f} s",
            flush=True,
        )

    def deleted_deployment(self) -> str:
        self.prepare("shop")
        self.delete(PATHS["Deployment"].format("shop") + "/web")
        self.until("/api/v1/namespaces/shop/pods", lambda pods: not pods["items"])
        return self.undo("deployment/web", "-n", "shop")

    def deleted_job(self) -> str:
        """The API server accepts an update of a Job only if its selector and its labels have its UID."""
        self.prepare("batch")
        kubectl = self.kubernetes.kubectl
        kubectl("-n", "batch", "create", "job", "report", "--image=report")
        self.until("/apis/batch/v1/namespaces/batch/jobs/report", lambda job: job["status"].get("active"))
        kubectl("-n", "batch", "delete", "job", "report", "--cascade=foreground")
        output = self.undo("job/report", "-n", "batch")
        kubectl("-n", "batch", "label", "job", "report", "restored=yes")
        return output

    def deleted_definition(self) -> str:
        self.prepare("custom")
        gadget = create(self.kubernetes, "custom", "Gadget", "one", spec={"size": 1})
        create(self.kubernetes, "custom", "ConfigMap", "of-gadget", gadget)
        self.remember("custom")
        self.delete(f"{DEFINITIONS}/gadgets.example.com")
        output = self.undo("crd/gadgets.example.com")
        found = self.kubernetes.get("/apis/example.com/v1/namespaces/custom/gadgets/one")
        if not found or found["spec"] != gadget["spec"]:
            fail(f"the custom resource is not back: {found}")
        create(self.kubernetes, "custom", "Gadget", "two")
        return output

    def bad_apply(self) -> str:
        self.prepare("applied")
        path = PATHS["Deployment"].format("applied") + "/web"
        manifest, bad = self.kubernetes.directory / "bad.json", self.kubernetes.get(path)
        bad["spec"]["template"]["spec"]["containers"][0]["image"] = "broken"
        manifest.write_text(json.dumps({**bad, "metadata": {"name": "web", "namespace": "applied"}}))
        self.kubernetes.kubectl("apply", "-f", str(manifest))
        self.until(path, lambda web: web["status"]["replicas"] > web["spec"]["replicas"])
        output = self.undo("deploy/web", "-n", "applied")
        if objects(self.kubernetes, "applied")["Deployment/web"] != self.expected.pop("applied")["Deployment/web"]:
            fail("the Deployment does not have its earlier spec")
        self.until(path, lambda web: web["metadata"]["annotations"]["deployment.kubernetes.io/revision"] == "3")
        return output

    def stuck_namespace(self) -> str:
        self.prepare("stuck")
        finalizer = '{"metadata":{"finalizers":["example.com/never"]}}'
        self.kubernetes.kubectl("-n", "stuck", "patch", "widget/database", "--type=merge", "-p", finalizer)
        self.kubernetes.request("DELETE", NAMESPACE.format("stuck"))
        self.until(NAMESPACE.format("stuck"), lambda found: "example.com/never" in str(found["status"]))
        return self.undo("namespace/stuck")

    def deleted_owner(self) -> str:
        tenant = {"apiVersion": "example.com/v1", "kind": "Tenant", "metadata": {"name": "acme"}}
        self.prepare("owned", self.kubernetes.request("POST", "/apis/example.com/v1/tenants", tenant))
        self.delete("/apis/example.com/v1/tenants/acme")
        self.until_gone(NAMESPACE.format("owned"))
        output = self.undo("namespace/owned")
        owner = self.kubernetes.get("/apis/example.com/v1/tenants/acme")
        references = self.kubernetes.get(NAMESPACE.format("owned"))["metadata"]["ownerReferences"]
        if not owner or references[0]["uid"] != owner["metadata"]["uid"]:
            fail(f"the owner of the namespace is not back: {owner}")
        return output

    def retired(self) -> None:
        kubernetes, root = self.kubernetes, self.kubernetes.cluster.root
        self.until_listed()
        self.prepare("old")
        create(kubernetes, "old", "Relic", "one")
        self.delete(NAMESPACE.format("old"))
        self.delete(f"{DEFINITIONS}/relics.example.com")
        define(kubernetes, "Relic", "Namespaced", "v2")
        # Stands for the migration of all other Secrets to the new key.
        almadia(kubernetes.cluster, "del", "--prefix", "/registry/secrets/")
        kubernetes.restart_api_server(encryption_flags(root, "second", "secrets"))
        create(kubernetes, "default", "Secret", "migrated")
        output = self.undo("namespace/old")
        print(output)
        skipped = [line for line in output.splitlines() if line.startswith("skip")]
        for key, cause in (("secrets/old/token", "aesgcm:v1:first"), ("relics/old/one", "version v1")):
            if not any(key in line and cause in line for line in skipped):
                fail(f"{key} is not skipped because of {cause}")
        kubernetes.restart_api_server()
        self.until_listed("/api/v1/secrets", "/apis/example.com/v2/relics")
        secrets = kubernetes.get("/api/v1/secrets")["items"]
        if len(secrets) != 1 or kubernetes.get("/apis/example.com/v2/relics")["items"]:
            fail("an object in a retired format was written")
        readable = {name: item for name, item in self.expected["old"].items() if not name.startswith("Secret/")}
        check_objects(kubernetes, "old", readable, "after a restart of the API server")


def run(drill: Drill, arguments: argparse.Namespace) -> None:
    kubernetes, parts = drill.kubernetes, arguments.parts or PARTS
    rounds, count, stay_seconds = (2, 80, 10) if arguments.short else (arguments.rounds, 800, 60)
    if "mistakes" in parts:
        mistakes = [drill.deleted_deployment, drill.deleted_job, drill.deleted_definition, drill.bad_apply]
        mistakes += [drill.stuck_namespace, drill.deleted_owner]
        with ThreadPoolExecutor(len(mistakes)) as pool:
            print("\n".join(pool.map(lambda mistake: mistake(), mistakes)), flush=True)
    if "rounds" in parts:
        delays = [DELAY_SECONDS_MAX * number / max(rounds - 1, 2) for number in range(rounds)]
        with ThreadPoolExecutor(CONCURRENT_ROUNDS) as pool:
            list(pool.map(drill.large_namespace, range(rounds), delays, [count] * rounds))
    if drill.expected:
        time.sleep(stay_seconds)
        for namespace in drill.expected:
            drill.check(namespace, f"{stay_seconds} s after the last undo")
            kubernetes.wait_for(f"the pods in {namespace}", partial(has_pods, kubernetes, namespace))
        print(f"{len(drill.expected)} namespaces are complete {stay_seconds} s after the last undo", flush=True)
    if "retired" in parts:
        if not arguments.encrypted:
            kubernetes.restart_api_server(encryption_flags(kubernetes.cluster.root, "first", "secrets"))
        drill.retired()
        print("objects in retired formats were skipped, and the API server is ready after a restart")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help="default: all")
    parser.add_argument("--short", action="store_true", help="2 rounds of 80 objects, which must stay for 10 s")
    parser.add_argument("--rounds", type=int, default=20, metavar="COUNT", help="default: 20")
    parser.add_argument("--encrypted", action="store_true", help="encrypt Secrets at rest in all parts")
    arguments = parser.parse_args()
    if unknown := set(arguments.parts) - set(PARTS):
        parser.error(f"unknown parts: {sorted(unknown)}")
    make_timeouts_retryable()
    with Cluster(1) as cluster:
        cluster.start()
        flags = encryption_flags(cluster.root, "first", "secrets") if arguments.encrypted else []
        # undo.py covers the archive. Here, a slow run must not lose its history.
        with ControlPlane(cluster, controllers=False, flags=[*flags, "--etcd-compaction-interval=0"]) as kubernetes:
            kubernetes.start()
            for kind in ("Widget", "Gadget", "Relic"):
                define(kubernetes, kind, "Namespaced")
            define(kubernetes, "Tenant", "Cluster")
            # Shows that the encryption key is in use while all other Secrets are deleted.
            create(kubernetes, "default", "Secret", "bystander")
            # Only now, because the garbage collector would take 30 s to notice new resources.
            kubernetes.start_controllers()
            run(Drill(kubernetes), arguments)


if __name__ == "__main__":
    main()
