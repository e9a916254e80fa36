"""Makes mistakes on a real API server and controller manager, and repairs each with one `almadia kube undo`.

Usage: scripts/kubernetes/undo-by-name.py [--short] [--encrypted] [--rounds COUNT] [PART...]

The parts are `rounds` (a namespace of 800 objects with owner chains, undone 0 to 10 s after its deletion, 20 times),
`mistakes` (deletions of several kinds, and a bad apply) and `retired` (an encryption key and a version of a custom
resource that the API server no longer has). --short runs 2 rounds of 80 objects. Needs micromamba and openssl.
"""

import contextlib
import json
import time
from functools import partial

import pytest

from lib.cluster import Cluster
from lib.control_plane import ControlPlane
from tests.fixtures.commands import cli

from .objects import DEFINITIONS, PATHS, create, define, encryption_flag, has_pods, objects, populate

pytestmark = pytest.mark.retry_timeouts

NAMESPACE = "/api/v1/namespaces/{}"
DELAY_SECONDS_MAX = 10
CONCURRENT_ROUNDS = 4


class Drill:
    """Remembers what each namespace must contain, so that all of them share the final waiting period."""

    def __init__(self, kubernetes):
        self.kubernetes = kubernetes
        self.expected, self.repaired = {}, set()

    def prepare(self, namespace, owner=None):
        populate(self.kubernetes, namespace, owner)
        self.remember(namespace)

    def remember(self, namespace):
        self.expected[namespace] = objects(self.kubernetes, namespace)

    def delete(self, path):
        self.kubernetes.request("DELETE", path)
        self.until_gone(path)

    def until_gone(self, path):
        self.until(path, lambda found: found is None)

    def until(self, path, holds):
        self.kubernetes.wait_for(path, lambda: holds(self.kubernetes.get(path)), 600, interval=0.3)

    def undo(self, namespace, *words, code=0):
        output = cli(self.kubernetes.cluster, "kube", "undo", *words, "--yes", code=code).stdout
        self.repaired.add(namespace)
        return output

    def check(self, namespace):
        found = self.kubernetes.request("GET", NAMESPACE.format(namespace))
        assert (found["status"]["phase"], found["spec"]) == ("Active", {"finalizers": ["kubernetes"]})
        assert objects(self.kubernetes, namespace) == self.expected[namespace]


@contextlib.contextmanager
def running_drill(is_encrypted):
    # test_undo.py covers the archive. Here, a slow run must not lose its history.
    with Cluster(1) as cluster, ControlPlane(cluster, "--etcd-compaction-interval=0") as kubernetes:
        cluster.start()
        kubernetes.start(*[encryption_flag(cluster.root, "first", "secrets")] if is_encrypted else [])
        for kind in ("Widget", "Gadget", "Relic"):
            define(kubernetes, kind, "Namespaced")
        define(kubernetes, "Tenant", "Cluster")
        # Shows that the encryption key is in use while all other Secrets are deleted.
        create(kubernetes, "default", "Secret", "bystander")
        # Only now, because the garbage collector would take 30 s to notice new resources.
        kubernetes.start_controllers()
        yield Drill(kubernetes)


@pytest.fixture(scope="module")
def drill(options):
    """Some time after the last undo, all namespaces must still be complete."""
    with running_drill(options.encrypted) as drill:
        yield drill
        time.sleep(10 if options.short else 60)
        for namespace in drill.repaired & drill.expected.keys():
            drill.check(namespace)
            drill.kubernetes.wait_for(f"the pods in {namespace}", partial(has_pods, drill.kubernetes, namespace))


def test_retired(stack):
    drill = stack.enter_context(running_drill(is_encrypted=True))
    kubernetes, root = drill.kubernetes, drill.kubernetes.cluster.root
    drill.prepare("old")
    create(kubernetes, "old", "Relic", "one")
    drill.delete(NAMESPACE.format("old"))
    drill.delete(f"{DEFINITIONS}/relics.example.com")
    define(kubernetes, "Relic", "Namespaced", "v2")
    # Stands for the migration of all other Secrets to the new key.
    cli(kubernetes.cluster, "del", "--prefix", "/registry/secrets/")
    kubernetes.start(encryption_flag(root, "second", "secrets"))
    create(kubernetes, "default", "Secret", "migrated")
    output = drill.undo("old", "namespace/old", code=1)
    skipped = [line for line in output.splitlines() if line.startswith("skip")]
    for key, cause in (("secrets/old/token", "aesgcm:v1:first"), ("relics/old/one", "version v1")):
        assert any(key in line and cause in line for line in skipped), output
    kubernetes.start()
    # After a start, the API server responds with 429 until it has filled the cache of a resource.
    for path in ("/api/v1/secrets", "/apis/example.com/v2/relics", *(one.format("old") for one in PATHS.values())):
        drill.until(path, bool)
    assert len(kubernetes.get("/api/v1/secrets")["items"]) == 1
    assert not kubernetes.get("/apis/example.com/v2/relics")["items"]
    readable = {name: item for name, item in drill.expected["old"].items() if not name.startswith("Secret/")}
    assert objects(kubernetes, "old") == readable


def deleted_deployment(drill):
    drill.prepare("shop")
    drill.delete(PATHS["Deployment"].format("shop") + "/web")
    drill.until("/api/v1/namespaces/shop/pods", lambda pods: not pods["items"])
    print(drill.undo("shop", "deployment/web", "-n", "shop"))


def deleted_job(drill):
    """The API server accepts an update of a Job only if its selector and its labels have its UID."""
    drill.prepare("batch")
    kubectl = drill.kubernetes.kubectl
    kubectl("-n", "batch", "create", "job", "report", "--image=report")
    drill.until("/apis/batch/v1/namespaces/batch/jobs/report", lambda job: job["status"].get("active"))
    kubectl("-n", "batch", "delete", "job", "report", "--cascade=foreground")
    print(drill.undo("batch", "job/report", "-n", "batch"))
    kubectl("-n", "batch", "label", "job", "report", "restored=yes")


def deleted_definition(drill):
    drill.prepare("custom")
    gadget = create(drill.kubernetes, "custom", "Gadget", "one", spec={"size": 1})
    create(drill.kubernetes, "custom", "ConfigMap", "of-gadget", gadget)
    drill.remember("custom")
    drill.delete(f"{DEFINITIONS}/gadgets.example.com")
    print(drill.undo("custom", "crd/gadgets.example.com"))
    found = drill.kubernetes.get("/apis/example.com/v1/namespaces/custom/gadgets/one")
    assert found and found["spec"] == gadget["spec"]
    create(drill.kubernetes, "custom", "Gadget", "two")


def bad_apply(drill):
    drill.prepare("applied")
    path = PATHS["Deployment"].format("applied") + "/web"
    manifest, bad = drill.kubernetes.directory / "bad.json", drill.kubernetes.get(path)
    bad["spec"]["template"]["spec"]["containers"][0]["image"] = "broken"
    manifest.write_text(json.dumps({**bad, "metadata": {"name": "web", "namespace": "applied"}}))
    drill.kubernetes.kubectl("apply", "-f", str(manifest))
    drill.until(path, lambda web: web["status"]["replicas"] > web["spec"]["replicas"])
    print(drill.undo("applied", "deploy/web", "-n", "applied"))
    assert objects(drill.kubernetes, "applied")["Deployment/web"] == drill.expected.pop("applied")["Deployment/web"]
    drill.until(path, lambda web: web["metadata"]["annotations"]["deployment.kubernetes.io/revision"] == "3")


def stuck_namespace(drill):
    drill.prepare("stuck")
    finalizer = '{"metadata":{"finalizers":["example.com/never"]}}'
    drill.kubernetes.kubectl("-n", "stuck", "patch", "widget/database", "--type=merge", "-p", finalizer)
    drill.kubernetes.request("DELETE", NAMESPACE.format("stuck"))
    drill.until(NAMESPACE.format("stuck"), lambda found: "example.com/never" in str(found["status"]))
    print(drill.undo("stuck", "namespace/stuck"))


def deleted_owner(drill):
    tenant = {"apiVersion": "example.com/v1", "kind": "Tenant", "metadata": {"name": "acme"}}
    drill.prepare("owned", drill.kubernetes.request("POST", "/apis/example.com/v1/tenants", tenant))
    drill.delete("/apis/example.com/v1/tenants/acme")
    drill.until_gone(NAMESPACE.format("owned"))
    print(drill.undo("owned", "namespace/owned"))
    owner = drill.kubernetes.get("/apis/example.com/v1/tenants/acme")
    references = drill.kubernetes.get(NAMESPACE.format("owned"))["metadata"]["ownerReferences"]
    assert owner and references[0]["uid"] == owner["metadata"]["uid"]


MISTAKES = [deleted_deployment, deleted_job, deleted_definition, bad_apply, stuck_namespace, deleted_owner]


@pytest.mark.concurrent(len(MISTAKES))
@pytest.mark.parametrize("mistake", MISTAKES)
def test_mistakes(drill, mistake):
    mistake(drill)


def pytest_generate_tests(metafunc):
    if metafunc.function is test_rounds:
        count = 2 if metafunc.config.option.short else metafunc.config.option.rounds or 20
        delays = [DELAY_SECONDS_MAX * number / max(count - 1, 2) for number in range(count)]
        metafunc.parametrize(("number", "delay"), list(enumerate(delays)), ids=range(count))


@pytest.mark.concurrent(CONCURRENT_ROUNDS)
def test_rounds(drill, number, delay, options):
    """The delay counts from the end of the deletion in even rounds, and from the request in odd ones."""
    kubernetes, name = drill.kubernetes, f"round-{number}"
    populate(kubernetes, name)
    for chain in range(20 if options.short else 200):
        top = create(kubernetes, name, "Widget", f"top-{chain}", spec={"size": chain})
        middle = create(kubernetes, name, "Widget", f"middle-{chain}", top)
        settings = create(kubernetes, name, "ConfigMap", f"settings-{chain}", middle, data={"a": str(chain)})
        create(kubernetes, name, "Secret", f"shared-{chain}", settings, top, stringData={"a": str(chain)})
    drill.remember(name)
    kubernetes.request("DELETE", NAMESPACE.format(name))
    if number % 2 == 0:
        drill.until_gone(NAMESPACE.format(name))
    time.sleep(delay)
    started = time.monotonic()
    output = drill.undo(name, f"namespace/{name}", "-o", "json")
    seconds, summary = time.monotonic() - started, json.loads(output.splitlines()[-1])
    drill.check(name)
    print(
        f"{name}, {delay:.1f} s after the {'request' if number % 2 else 'deletion'}: {summary['restored']} restored"
        f" ({output.count('deleted again')} again), {summary['reverted']} reverted in {seconds:.0f} s"
    )
