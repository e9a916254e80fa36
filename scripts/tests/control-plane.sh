#!/usr/bin/env bash
# What of deploy/control-plane needs no Kubernetes: refusals, input as people type it, and the chart. In a network namespace of its own.
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/lib/tools.sh
if [ "${1:-}" != inside ]; then
    need_packages ip=iproute2 promtool=prometheus
    need_helm
    unshare --map-root-user --net true || unavailable "no network namespace can be made here"
    HELM=$helm exec unshare --map-root-user --net scripts/tests/control-plane.sh inside
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
fail() { echo "control-plane: $*" >&2; exit 1; }
ip link set lo up
ip address add 10.0.0.50/32 dev lo
mkdir "$work/bin" "$work/here"
python=$(python3 -c 'import sys; print(sys.executable)')

generate() {
    PATH=$work/bin "$python" deploy/control-plane/generate --interface eth0 --image localhost/almadia/etcd:1 --virtual-ip 10.0.0.100/24 --out "$work/here/out" "$@"
}

# refused WORDS ARGUMENTS…
refused() {
    if generate "${@:2}" 2>"$work/error"; then fail "not refused: ${*:2}"; fi
    [ "$(wc -l <"$work/error")" = 1 ] && grep -qF -- "$1" "$work/error" || fail "${*:2}: $(cat "$work/error")"
    [ -z "$(ls -A "$work/here")" ] || fail "${*:2}: something was written"
}

three=(10.0.0.{1,2,3})
refused "10.0.0.1 is given twice" 10.0.0.{1,2,1}
refused "a is given twice" a=10.0.0.1 A=10.0.0.2 10.0.0.3
refused "not 4" 10.0.0.{1,2,3,4}
refused "not valid IPv4" fd00::{1,2,3}
refused "a master's address" "${three[@]}" --virtual-ip 10.0.0.2/24
refused "a machine answers there" "${three[@]}" --virtual-ip 10.0.0.50/24
refused "outside the network" "${three[@]}" --virtual-ip 10.0.1.100/24
refused "with the length" "${three[@]}" --virtual-ip 10.0.0.100
refused "first or last" "${three[@]}" --virtual-ip 10.0.0.255/24
refused "overlaps" "${three[@]}" --pod-subnet 10.0.0.0/16
refused "the name etcd" "${three[@]}" --image localhost/almadia/server:1
refused "kubeadm is missing" "${three[@]}"
printf '#!/bin/sh\n[ "$1" = version ]\n' >"$work/bin/kubeadm"
chmod +x "$work/bin/kubeadm"
refused "certs all failed" "${three[@]}"

printf '#!/bin/sh\necho v1\n' >"$work/bin/kubeadm"
(umask 077 && generate a=10.0.0.1 b=10.0.0.2 c=10.0.0.3 --out "$work/clean" >/dev/null)
[ "$(stat -c %a "$work/clean" "$work/clean/a/etc/kubernetes/pki/etcd" | xargs)" = "700 755" ] || fail "the modes depend on the umask"
generate $'\xef\xbb\xbfA=10.0.0.1\r\nB=10.0.0.2;' ' c=10.0.0.3,' --out "$work/as typed" >/dev/null
diff -r "$work/clean" "$work/as typed"
refused "is not empty" "${three[@]}" --out "$work/clean"
if grep -riE 'insecure|skip-verify|verify none' "$work/clean"; then fail "a check is turned off"; fi

values=(deploy/control-plane/chart -f "$work/clean/monitoring.yaml" --set access.type=Ingress --set access.host=grafana.example)
"$HELM" lint --strict --quiet "${values[@]}"
"$HELM" template "${values[@]}" --show-only templates/rules.yaml | sed '1,/^spec:/d' >"$work/rules.yaml"
promtool check rules "$work/rules.yaml"
echo "control-plane: refusals, files and chart hold"
