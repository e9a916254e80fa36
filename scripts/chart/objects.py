"""What helm rendered, object by object: checked against Kubernetes' own schemas, and turned into plain manifests.

    objects.py validate NAME RELEASE… <rendered     every object is known and well-formed in each Kubernetes release
    objects.py plain DIRECTORY <rendered            writes DIRECTORY/*.yaml: what `kubectl apply` needs, without Helm's traces

It never talks to a cluster.
"""

import pathlib
import re
import sys

import kubernetes_validate
import yaml

# Objects of the Prometheus operator: Kubernetes has no schema for them. What may stand in them, as far as the chart uses them; rules
# are checked by promtool (scripts/monitoring/check.sh).
MONITORING = "monitoring.coreos.com/v1"
RELABELING = {"sourceLabels", "separator", "targetLabel", "regex", "modulus", "replacement", "action"}
ENDPOINT = {"port", "path", "scheme", "tlsConfig", "interval", "scrapeTimeout", "honorLabels", "relabelings", "metricRelabelings"}
HELM_LABELS = ("helm.sh/chart", "app.kubernetes.io/managed-by", "app.kubernetes.io/instance", "almadia/pod-checksum")
LABEL_VALUE = re.compile(r"([A-Za-z0-9]([-_.A-Za-z0-9]{0,61}[A-Za-z0-9])?)?")
HEAD = """# Written by `UPDATE=1 scripts/chart/check.sh` from deploy/chart with its default values; change it there.
"""


class UniqueKeys(yaml.SafeLoader):
    def construct_mapping(self, node, deep=False):
        keys = [key.value for key, _ in node.value]
        if twice := {key for key in keys if keys.count(key) > 1}:
            sys.exit(f"line {node.start_mark.line}: {sorted(twice)} are rendered twice")
        return super().construct_mapping(node, deep)


def objects(stream):
    return [document for document in yaml.load_all(stream, UniqueKeys) if document]


def monitoring_fault(document):
    """What is wrong with an object of the Prometheus operator; nothing for a good one."""
    spec = document.get("spec", {})
    match document["kind"]:
        case "PrometheusRule":
            if set(spec) != {"groups"} or not spec["groups"]:
                return f"spec has {sorted(spec)} instead of groups"
            rules = [rule for group in spec["groups"] for rule in group.get("rules", [])]
            if not rules or not all({"alert", "expr"} <= set(rule) or {"record", "expr"} <= set(rule) for rule in rules):
                return "a rule without alert or record, or without expr"
        case "ServiceMonitor":
            if not {"selector", "endpoints"} <= set(spec) <= {"selector", "endpoints", "jobLabel", "targetLabels", "namespaceSelector"}:
                return f"spec has {sorted(spec)}"
            if set(spec["selector"]) - {"matchLabels", "matchExpressions"} or not spec["selector"]:
                return f"the selector has {sorted(spec['selector'])}"
            for endpoint in spec["endpoints"]:
                if set(endpoint) - ENDPOINT or not isinstance(endpoint.get("port"), str):
                    return f"an endpoint has {endpoint}"
                if any(set(one) - RELABELING for one in endpoint.get("relabelings", [])):
                    return f"relabelings are {endpoint['relabelings']}"
        case kind:
            return f"{kind} is not known here"
    return None


def validate(name, releases):
    found = objects(sys.stdin)
    if not found:
        sys.exit(f"{name}: nothing was rendered")
    seen = set()
    for document in found:
        label = f"{document['kind']}/{document['metadata']['name']}"
        if label in seen:
            sys.exit(f"{name}: {label} is rendered twice")
        seen.add(label)
        for value in document["metadata"].get("labels", {}).values():
            if not LABEL_VALUE.fullmatch(value):
                sys.exit(f"{name}: {label}: {value} cannot be the value of a label")
        if document["apiVersion"] == "cert-manager.io/v1":
            # scripts/kubernetes checks these against cert-manager's definition.
            continue
        if document["apiVersion"] == MONITORING:
            if fault := monitoring_fault(document):
                sys.exit(f"{name}: {label}: {fault}")
            continue
        for release in releases:
            try:
                kubernetes_validate.validate(document, release, strict=True)
            except kubernetes_validate.ValidationError as error:
                where = ".".join(str(part) for part in error.path)
                sys.exit(f"{name}: {label}, Kubernetes {release}, {where}: {error.message}")
    print(f"{name}: {len(found)} objects fit Kubernetes {', '.join(releases)}")


def without_helm(value):
    """Labels that only Helm reads are dropped, in selectors and templates too."""
    if isinstance(value, dict):
        return {key: without_helm(part) for key, part in value.items() if key not in HELM_LABELS and (key != "annotations" or without_helm(part))}
    if isinstance(value, list):
        return [without_helm(part) for part in value]
    return value


def is_hook(document):
    return "helm.sh/hook" in document["metadata"].get("annotations", {})


def pod(name, labels, spec, policy):
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": labels},
        "spec": {**spec, "restartPolicy": policy},
    }


def plain(directory):
    found = [without_helm(document) for document in objects(sys.stdin)]
    store = [document for document in found if not is_hook(document) and document["kind"] != "Deployment"]
    # The client of `helm test` is a pod of its own here, and the toolbox a bare pod to `kubectl exec` into.
    check = next(document for document in found if document["metadata"]["name"] == "almadia-check")
    client = pod("almadia-client", {"app.kubernetes.io/name": "almadia-client", "almadia-client": "true"}, check["spec"], "Never")
    toolbox = next(document for document in found if document["kind"] == "Deployment")
    idle = toolbox["spec"]["template"]
    test = pod("almadia-test", {"app.kubernetes.io/name": "almadia-test", "almadia-client": "true"}, idle["spec"], "Always")
    for name, documents in (("almadia", store), ("client-pod", [client]), ("test-pod", [test])):
        text = HEAD + yaml.safe_dump_all(documents, sort_keys=False, width=200, explicit_start=True)
        pathlib.Path(directory, f"{name}.yaml").write_text(text)


def main():
    match sys.argv[1:]:
        case ["validate", name, *releases] if releases:
            validate(name, releases)
        case ["plain", directory]:
            plain(directory)
        case _:
            sys.exit(__doc__)


main()
