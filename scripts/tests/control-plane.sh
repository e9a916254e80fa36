#!/usr/bin/env bash
# What of deploy/control-plane needs no Kubernetes: refusals, input as people type it, and the chart. In a network namespace of its own.
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/lib/tools.sh
if [ "${1:-}" != inside ]; then
    need_packages ip=iproute2 promtool=prometheus openssl=openssl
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

image=(--image localhost/almadia/etcd:1.0.0)
generate() {
    PATH=$work/bin "$python" deploy/control-plane/generate --interface eth0 "${image[@]}" --virtual-ip 10.0.0.100/24 --out "$work/here/out" "$@"
}

# refused WORDS ARGUMENTS…
refused() {
    if generate "${@:2}" 2>"$work/error"; then fail "not refused: ${*:2}"; fi
    [ "$(wc -l <"$work/error")" = 1 ] && grep -qF -- "$1" "$work/error" || fail "${*:2}: $(cat "$work/error")"
    if grep -q hunter2 "$work/error"; then fail "${*:2}: a password was printed"; fi
    [ -z "$(ls -A "$work/here")" ] || fail "${*:2}: something was written"
}

three=(10.0.0.{1,2,3})
refused "10.0.0.1 is specified twice" 10.0.0.{1,2,1}
refused "a is specified twice" a=10.0.0.1 A=10.0.0.2 10.0.0.3
refused "got 4" 10.0.0.{1,2,3,4}
refused "not valid IPv4" fd00::{1,2,3}
refused "a master's address" "${three[@]}" --virtual-ip 10.0.0.2/24
refused "in use by another host" "${three[@]}" --virtual-ip 10.0.0.50/24
refused "outside the subnet" "${three[@]}" --virtual-ip 10.0.1.100/24
refused "no prefix length" "${three[@]}" --virtual-ip 10.0.0.100
refused "network or broadcast" "${three[@]}" --virtual-ip 10.0.0.255/24
refused "overlaps" "${three[@]}" --pod-subnet 10.0.0.0/16
refused "the name etcd" "${three[@]}" --image localhost/almadia/server:1
refused "invalid choice: 'heartbeat'" "${three[@]}" --failover heartbeat
refused "invalid choice: 'rke2'" "${three[@]}" --distribution rke2
refused "requires --fencing" "${three[@]}" --failover pacemaker
refused "requires --fencing" "${three[@]}" --failover pacemaker --fencing off
refused "does not support fencing" "${three[@]}" --fencing none
refused "no effect" "${three[@]}" --failover pacemaker --fencing none --fence-option password=hunter2
fenced=(--failover pacemaker --fencing fence_ipmilan)
refused "number 1 is invalid" "${three[@]}" "${fenced[@]}" --fence-option hunter2
refused "unknown master 'd'" "${three[@]}" "${fenced[@]}" --fence-option d:password=hunter2
refused "conflicting values" "${three[@]}" "${fenced[@]}" --fence-option password=hunter2 --fence-option password=other
refused "not valid IPv4" "${three[@]}" "${fenced[@]}" --fence-option username=admin password=hunter2
refused "stacked store" "${three[@]}" --distribution k3s --store stacked
refused "remove --image" "${three[@]}" --distribution k3s
refused "kubeadm was not found" "${three[@]}"
printf '#!/bin/sh\n[ "$1" = version ]\n' >"$work/bin/kubeadm"
chmod +x "$work/bin/kubeadm"
refused "certs all failed" "${three[@]}"

printf '#!/bin/sh\necho v1\n' >"$work/bin/kubeadm"
(umask 077 && generate a=10.0.0.1 b=10.0.0.2 c=10.0.0.3 --out "$work/clean" >/dev/null)
[ "$(stat -c %a "$work/clean" "$work/clean/a/etc/kubernetes/pki/etcd" | xargs)" = "700 755" ] || fail "the modes depend on the umask"
generate $'\xef\xbb\xbfA=10.0.0.1\r\nB=10.0.0.2;' ' c=10.0.0.3,' --out "$work/as typed" >/dev/null
diff -r "$work/clean" "$work/as typed"
refused "is not empty" "${three[@]}" --out "$work/clean"
generate "${three[@]}" --image localhost/almadia/etcd:latest --out "$work/latest" 2>&1 | grep -F "kubeadm upgrade will reject" >/dev/null || fail "no warning for the tag latest"

image=()
pair=(a=10.0.0.1 b=10.0.0.2 --witness 'etcd://10.0.1.1:2379,10.0.1.2:2379/site')
refused "without a witness" 10.0.0.{1,2}
refused "only to 2 masters" "${pair[@]}" 10.0.0.3
for url in bucket/site etcd://root:hunter2@central/site $'s3://a/b\nETCD_NAME=c'; do refused "--witness is invalid" "${pair[@]}" --witness "$url"; done
for host in 10.0.0.2 10.0.0.100 B localhost; do refused "is on a master" "${pair[@]}" --witness "etcd://central:2379,$host:2379/site"; done
refused "requires keepalived" "${pair[@]}" --failover pacemaker
refused "requires an external store" "${pair[@]}" --store stacked
generate "${pair[@]}" --out "$work/pair" >/dev/null
for file in "$work"/pair/{a,b}/etc/default/almadia; do
    grep -qxF "ALMADIA_WITNESS=${pair[3]}" "$file" || fail "$file lacks the witness"
    [ "$(stat -c %a "$file")" = 600 ] || fail "others could read the credentials in $file"
done

refused "openssl was not found" "${three[@]}" --distribution k3s
rm "$work/bin/kubeadm"
ln -s "$(command -v openssl)" "$work/bin/"
generate a=10.0.0.1 b=10.0.0.2 c=10.0.0.3 --distribution K3s --failover ' Pacemaker' --fencing fence_ipmilan --out "$work/k3s" \
    --fence-option ip=10.0.1.1 --fence-option B:ip=10.0.1.2 --fence-option $'password=<a&"b\'=@c>\r' >/dev/null
for file in corosync/{authkey,corosync.conf} pacemaker/resources.xml kubernetes/pki/{,etcd/}ca.crt; do cmp "$work"/k3s/{a,c}/etc/$file; done
[ "$(grep -h ^token: "$work"/k3s/?/etc/rancher/k3s/config.yaml | uniq | wc -l)" = 1 ] || fail "the k3s tokens differ"
[ -z "$(find "$work/k3s" -perm /077 \( -name '*.key' -o -name authkey -o -name resources.xml -o -name config.yaml \))" ] || fail "a secret is readable by others"
openssl verify -CAfile "$work/k3s/a/etc/kubernetes/pki/etcd/ca.crt" -purpose sslserver -verify_ip 10.0.0.2 "$work"/k3s/b/etc/kubernetes/pki/etcd/{server,peer}.crt >/dev/null
"$python" - "$work/k3s/a/etc/pacemaker/resources.xml" <<'PYTHON'
import sys, xml.etree.ElementTree as xml
devices = xml.parse(sys.argv[1]).findall(".//primitive[@class='stonith']")
found = [{pair.get("name"): pair.get("value") for pair in device.iter("nvpair")} for device in devices]
assert found == [{"pcmk_host_list": name, "ip": f"10.0.1.{host}", "password": "<a&\"b'=@c>"} for name, host in zip("abc", "121")], found
PYTHON
if grep -riE 'insecure|skip-verify|verify none' "$work/clean" "$work/k3s"; then fail "a check is turned off"; fi

for directory in clean pair k3s; do
    values=(deploy/control-plane/chart -f "$work/$directory/monitoring.yaml" --set access.type=Ingress --set access.host=grafana.example)
    "$HELM" lint --strict --quiet "${values[@]}"
    "$HELM" template "${values[@]}" >"$work/$directory.yaml"
    "$HELM" template "${values[@]}" --show-only templates/rules.yaml | sed '1,/^spec:/d' >"$work/rules.yaml"
    promtool check rules "$work/rules.yaml"
done
grep -q ControlPlaneStoreUnprotected "$work/pair.yaml" || fail "the chart does not monitor the witness"
if grep -i corosync "$work/clean.yaml"; then fail "the chart monitors Corosync with keepalived"; fi
for text in 10.0.0.3:9664 ControlPlaneCorosyncNoQuorum "Corosync votes"; do grep -qF "$text" "$work/k3s.yaml" || fail "the chart lacks $text with Pacemaker"; done
if "$HELM" template "${values[@]}" --set failover=heartbeat &>/dev/null; then fail "the chart accepts an unknown failover"; fi
echo "control-plane: refusals, files and chart hold"
