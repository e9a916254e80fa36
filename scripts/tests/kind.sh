#!/usr/bin/env bash
# scripts/kind-up.sh, kind-launch.sh, kind-versions.sh and kind-down.sh on stand-ins for kind, docker, helm and kubectl that note what they are asked: a
# second run changes nothing, another program under the same tag reaches the members, a stopped registry is started again, nothing is left, and what cannot work is said in one line.
set -euo pipefail
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export STUB=$work/state
mkdir "$work/bin" "$STUB"
fail() { echo "kind: $*" >&2; cat "$work/output" "$STUB/calls" >&2; exit 1; }

cat >"$work/bin/kind" <<'STUB'
#!/bin/sh
echo "kind $*" >>"$STUB/calls"
case "$1 $2" in
    "get clusters") cat "$STUB/cluster" 2>/dev/null || echo "No kind clusters found." >&2 ;;
    "get nodes") printf 'almadia-control-plane\nalmadia-worker\nalmadia-worker2\nalmadia-worker3\nalmadia-worker4\n' ;;
    "create cluster") echo "$4" >"$STUB/cluster" ;;
    "delete cluster") rm -f "$STUB/cluster" "$STUB/tested" "$STUB_STATE" ;;
    *) exit 99 ;;
esac
STUB
cat >"$work/bin/docker" <<'STUB'
#!/bin/sh
echo "docker $*" >>"$STUB/calls"
case "$1 $2" in
    "version ") ;;
    "inspect --format") case $3 in
        *Running*) cat "$STUB/registry" 2>/dev/null || { echo; exit 1; } ;; # Docker prints an empty line.
        *) cat "$STUB/connected" 2>/dev/null || true ;;
        esac ;;
    "inspect almadia-"*) test -e "$STUB/registry" ;;
    "run --detach") test ! -e "$STUB/port-taken" && echo true >"$STUB/registry" ;;
    "start almadia-registry") echo true >"$STUB/registry" ;;
    "stop worker"* | "start worker"*) exec kubectl stub "$1" "$2" ;;
    "network connect") echo yes >"$STUB/connected" ;;
    "exec "*) cat >/dev/null ;;
    "build --quiet" | "push --quiet") ;;
    "image inspect") case $4 in
        *Size*) echo 1 ;;
        *RepoDigests*) printf '%s\n' "elsewhere/almadia/server@sha256:0" "localhost:${REGISTRY_PORT:-5001}/almadia/server@$DIGEST" ;;
        *) exit 99 ;;
        esac ;;
    "rm --force") rm -f "$STUB/registry" "$STUB/connected" ;;
    *) exit 99 ;;
esac
STUB
# After `helm test` comes validate-kubernetes.sh, whose stand-in keeps a cluster.
cat >"$work/bin/kubectl" <<'STUB'
#!/bin/sh
echo "kubectl $*" >>"$STUB/calls"
if [ -e "$STUB/tested" ]; then exec "$VALIDATED" "$@"; fi
case "$*" in *"apply -f -"*) cat >/dev/null ;; esac
STUB
cat >"$work/bin/helm" <<'STUB'
#!/bin/sh
echo "helm $*" >>"$STUB/calls"
case "$*" in *" test almadia"*) touch "$STUB/tested" ;; esac
STUB
# By the interpreter itself, not through what finds it.
{ echo "#!$(python3 -c 'import sys; print(sys.executable)') -S"; sed 1d scripts/tests/stubs/kubectl; } >"$work/bin/validated"
export VALIDATED=$work/bin/validated STUB_STATE=$STUB/members POLL_SECONDS=0.05
chmod +x "$work/bin/"*
full_path=$PATH
export PATH="$work/bin:$PATH"

# run SCRIPT CODE ARGUMENTS…
run() {
    local script=$1 wanted=$2 code=0
    shift 2
    : >"$STUB/calls"
    "scripts/$script.sh" "$@" >"$work/output" 2>&1 </dev/null || code=$?
    [ "$code" = "$wanted" ] || fail "$script: exit code $code instead of $wanted"
}
called() { grep -q -- "$1" "$STUB/calls" || fail "not called: $1"; }
not_called() { if grep -q -- "$1" "$STUB/calls"; then fail "called: $1"; fi; }
says() { grep -qF -- "$1" "$work/output" || fail "does not say: $1"; }

run kind-up 0
called "kind create cluster --name almadia --config deploy/kind/cluster.yaml"
called "docker run .*127.0.0.1:5001:5000 --name almadia-registry"
called "docker network connect kind almadia-registry"
[ "$(grep -c 'docker exec almadia-.* mkdir -p /etc/containerd/certs.d/localhost:5001' "$STUB/calls")" = 5 ] || fail "not every machine knows the registry"

run kind-up 0
not_called "kind create"
not_called "docker run"
not_called "network connect"

echo false >"$STUB/registry"
run kind-up 0
called "docker start almadia-registry"

# Any program will do: nothing runs it.
export BINARY=$work/bin/kind HELM=$work/bin/helm ETCDCTL=none
for DIGEST in sha256:aaa sha256:aaa sha256:bbb; do
    export DIGEST
    run kind-launch 0
    called "docker push --quiet localhost:5001/almadia/server:"
    called "helm .*upgrade --install almadia deploy/chart .*--set image.digest=$DIGEST"
    called "kubectl .*rollout status statefulset/almadia"
    called "kubectl .*delete pod almadia-client"
    called "kubectl .*logs almadia-client"
done

run kind-down 0
called "kind delete cluster --name almadia"
[ -z "$(ls "$STUB" | grep -v calls || true)" ] || fail "something is left: $(ls "$STUB")"
run kind-down 0
not_called "kind delete"
not_called "docker rm"

# Two versions of Kubernetes, each from an empty machine to the five steps; one on which the client's check fails ends it and stays.
run kind-versions 0 node:a node:b
called "kind create cluster --name almadia-versions .*--image node:a"
called "kind create cluster --name almadia-versions .*--image node:b"
[ "$(grep -c "helm --kube-context kind-almadia-versions test almadia" "$STUB/calls")" = 2 ] || fail "helm test did not run twice"
[ "$(grep -c "^-> OK: Prueba superada" "$work/output")" = 10 ] || fail "not five steps on each version"
says "2 versions of Kubernetes hold: node:a node:b"
[ -z "$(ls "$STUB" | grep -v calls || true)" ] || fail "something is left: $(ls "$STUB")"
STUB_FAULT=client-fails run kind-versions 1 node:a node:b
says "node:a: failed; its lab is still there"
not_called "image node:b"
run kind-versions 1 node:a
says "there is a cluster almadia-versions already"
rm "$STUB"/*
unset BINARY HELM ETCDCTL

touch "$STUB/port-taken"
run kind-up 1
says "is port 5001 taken?"
mv "$work/bin/kind" "$work/kind"
if ! PATH=$full_path command -v kind >/dev/null; then
    run kind-up 1
    says "kind is missing"
fi
echo "kind: up and down are as they should be"
