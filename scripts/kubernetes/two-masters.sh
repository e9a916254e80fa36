#!/usr/bin/env bash
# Drills two masters and a witness, made of namespaces and generated files. Needs root, Go and micromamba.
# Each master runs a member, HAProxy, keepalived, and kube-apiserver with kubeadm's flags, but no kubelet.
# It fails if an acknowledged object is missing or a watch misses one; times are only reported.
#
#   ALMADIA=FILE   the binary (default: target/release/almadia)
# shellcheck disable=SC2016,SC2154 # Single-quoted commands run on a master, and the sourced files set variables.
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/lib/tools.sh

[ "$(id -u)" = 0 ] || unavailable "creating namespaces requires root"
command -v go >/dev/null || unavailable "Go is required to build the load generator"
almadia=$(scripts/lib/binary.py --release)
work=$(mktemp -d)
source scripts/kubernetes/lib.sh
source scripts/kubernetes/masters/cluster.sh
source scripts/kubernetes/masters/drills.sh
masters=(machine-1 machine-2) failover=keepalived pod_url=""
trap clean_up EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

prepare() {
    need_packages ip=iproute2 curl=curl pgrep=procps
    need_failover_packages
    chmod 755 "$work"
    link_release 1.34.3 "$programs"
    go build -C scripts/kubernetes/programs -mod=readonly -o "$programs/load" ./load
    cp "$almadia" "$programs/almadia"
    write_kubelet_settings
    make_network
    store_cluster up --owner $$ --size 1 --host "$control" --binary "$almadia" --prefix witness- --directory "$work" >/dev/null
    PATH=$programs:$PATH in_control deploy/control-plane/generate --virtual-ip "$virtual_ip/24" --interface eth0 --out "$work/generated" \
        --witness "$(store_cluster get endpoints | sed s/http/etcd/)/site" machine-1=10.88.0.11 machine-2=10.88.0.12 >/dev/null
    cp -R "$work"/generated/machine-? "$work/"
}

boot() {
    start_machine "$1"
    await_boot "$1"
    step "$1" external
    shell "$1" 'command kubeadm init phase control-plane apiserver --config /etc/kubernetes/kubeadm-init.yaml' >/dev/null
    # The loop stands in for the kubelet: an API server exits if its store is not ready in time.
    on "$1" setsid --fork bash -c 'mapfile -t flags < <(sed -n "s/^ *- --/--/p" /etc/kubernetes/manifests/kube-apiserver.yaml)
        while :; do kube-apiserver "${flags[@]}"; sleep 1; done' &>>"$work/$1/kube-apiserver.log"
}

has_state() { on "$1" curl --silent --max-time 5 http://127.0.0.1:2381/metrics | grep -Fx "almadia_witness_state{state=\"$2\"} 1"; }

is_whole() {
    local machine
    for machine in "${masters[@]}"; do sees_all_servers "$machine" && has_state "$machine" protected || return; done
    [ "$(holders | wc -l)" = 1 ]
}

# drill TITLE FAULT REPAIR: both commands get the name of the master with the address and the leader.
drill() {
    choose_victim
    begin_load
    "$2" "$victim"
    wait_for 90 "the address leaves $victim" has_moved_from "$victim"
    sleep 12
    end_load "$1" "the address moved to $(holders)"
    has_state "$(holders)" degraded >/dev/null || fail "$1: the survivor does not report that it is the sole voter"
    begin_load
    "$3" "$victim"
    settle
    end_load "it comes back"
}

prepare
for machine in "${masters[@]}"; do boot "$machine"; done
# The generated admin.conf gets its rights only from `kubeadm init`.
shell machine-1 'command kubeadm init phase kubeconfig super-admin --config /etc/kubernetes/kubeadm-init.yaml' >/dev/null
cp "$work/machine-1/etc/kubernetes/super-admin.conf" "$settings/admin.conf"
settle
begin_table
drill "the master with IP and leader loses power" stop_machine boot
drill "the master with IP and leader is cut off" unplug plug
cat "$work/table"
echo "two-masters.sh: ok"
