#!/usr/bin/env bash
# From a clean checkout to a running store and a client that has checked it: lab, images, chart, client pod, test pod. Run it again to
# bring a change into the lab. Environment as in kind-up.sh and build-push.sh.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/lib/tools.sh
source scripts/lib/lab.sh
scripts/kind-up.sh
REGISTRY=localhost:$registry_port scripts/build-push.sh
need_any_helm
kubectl() { command kubectl --context "$context" "$@"; }
# By its digest: another program under the same tag restarts the members, the same one does not.
tag=${TAG:-$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)}
pushed=$(docker image inspect --format '{{range .RepoDigests}}{{println .}}{{end}}' "localhost:$registry_port/almadia/server:$tag" | grep -m1 "^localhost:$registry_port/almadia/server@sha256:") ||
    fail "the pushed image has no digest"

"$helm" --kube-context "$context" upgrade --install almadia deploy/chart -f deploy/kind/values.yaml \
    --set "image.registry=localhost:$registry_port" --set "image.digest=${pushed#*@}" ${TAG:+--set "image.tag=$TAG"} || fail "helm upgrade --install failed"
kubectl rollout status statefulset/almadia --timeout=180s || { kubectl get pods -o wide; fail "the members did not become ready"; }

# Pods cannot be changed, only made anew.
for pod in client test; do
    kubectl delete pod "almadia-$pod" --ignore-not-found --grace-period=1 >/dev/null
    sed "s#localhost/\(almadia/[a-z]*\):.*#localhost:$registry_port/\1:${TAG:-$(sed -n 's/^appVersion: //p' deploy/chart/Chart.yaml)}#" "deploy/kubernetes/$pod-pod.yaml" | kubectl apply -f - >/dev/null
done
kubectl wait --for=jsonpath='{.status.phase}'=Succeeded pod/almadia-client --timeout=60s >/dev/null || { kubectl logs almadia-client --all-containers; fail "the client's check failed"; }
kubectl logs almadia-client
kubectl wait --for=condition=Ready pod/almadia-test --timeout=60s >/dev/null || fail "the test pod did not start"
echo "next: kubectl exec -it almadia-test -- sh      then: almadia status --cluster"
