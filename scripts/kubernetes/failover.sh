#!/usr/bin/env bash
# Tests the failover of the virtual IP on three machines made of namespaces, without Kubernetes. Needs root.
# The files are generated for k3s, so this also tests their certificates and health checks. A web server stands in for k3s.
#
#   failover.sh keepalived | pacemaker | fenced
#
#   fenced         Pacemaker with a fence device, whose agent asks this script to stop a machine
#   ALMADIA=FILE   the binary (default: target/debug/almadia)
# shellcheck disable=SC2016,SC2154 # Single-quoted commands run on a master, and the sourced files set variables.
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/lib/tools.sh

mode=${1:-}
case $mode in
    keepalived) failover=keepalived ;;
    pacemaker | fenced) failover=pacemaker ;;
    *) echo "usage: failover.sh keepalived | pacemaker | fenced" >&2; exit 2 ;;
esac
[ "$(id -u)" = 0 ] || unavailable "creating namespaces requires root"
almadia=$(scripts/lib/binary.py)
work=$(mktemp -d)
source scripts/kubernetes/lib.sh
source scripts/kubernetes/masters/cluster.sh
source scripts/kubernetes/masters/drills.sh
trap clean_up EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

start_machines() {
    local machine options=(--failover "$failover")
    case $mode in
        pacemaker) options+=(--fencing none) ;;
        fenced)
            options+=(--fencing fence_lab --fence-option "requests=$work/fence")
            for machine in "${masters[@]}"; do options+=(--fence-option "$machine:outlet=$machine"); done
            ;;
    esac
    chmod 755 "$work"
    mkdir "$programs" "$work/fence"
    cp "$almadia" "$programs/almadia"
    write_kubelet_settings
    make_network
    in_control deploy/control-plane/generate --distribution k3s --virtual-ip "$virtual_ip/24" --interface eth0 "${options[@]}" \
        --out "$work/generated" machine-1=10.88.0.11 machine-2=10.88.0.12 machine-3=10.88.0.13 >/dev/null
    write_server_certificate
    for machine in "${masters[@]}"; do
        cp -R "$work/generated/$machine" "$work/"
        install -D -t "$work/$machine/usr/sbin" scripts/kubernetes/masters/fence_lab
        boot "$machine"
        step "$machine" external
    done
    if [ "$failover" = pacemaker ]; then configure_pacemaker; fi
}

# As k3s issues it from the generated CA.
write_server_certificate() {
    local ca=$work/generated/machine-1/var/lib/rancher/k3s/server/tls/server-ca
    cp "$ca.crt" "$settings/ca.crt"
    cp "$ca.key" "$settings/ca.key"
    certificate k3s /CN=k3s "DNS:kubernetes,IP:$virtual_ip"
    mkdir "$work/site"
    echo pong >"$work/site/ping"
}

boot() {
    start_machine "$1"
    await_boot "$1"
    on "$1" env --chdir "$work/site" setsid --fork openssl s_server -quiet -WWW -accept 6443 -cert "$settings/k3s.crt" -key "$settings/k3s.key" &>/dev/null
}

responds() { in_control curl --silent --fail --max-time 1 --noproxy '*' --cacert "$settings/ca.crt" "https://$virtual_ip:8443/ping"; }

# writes_to_store MACHINE: with the datastore settings in its config.yaml.
writes_to_store() {
    local flags
    mapfile -t flags < <(sed -n -e 's/^datastore-endpoint: /--endpoints=/p' -e 's/^datastore-cafile: /--cacert=/p' \
        -e 's/^datastore-certfile: /--cert=/p' -e 's/^datastore-keyfile: /--key=/p' "$work/$1/etc/rancher/k3s/config.yaml")
    on "$1" almadia put /bootstrap/test "$1" "${flags[@]}"
}

await_healthy() {
    local machine
    if [ "$failover" = pacemaker ]; then wait_for 120 "three Pacemaker nodes" all_in_pacemaker; fi
    for machine in "${masters[@]}"; do wait_for 120 "a write through HAProxy on $machine" writes_to_store "$machine"; done
    wait_for 60 "the virtual IP" responds
}

# check_fault TITLE FAULT REPAIR: both commands get the holder's name. The address must move, and must not move back.
check_fault() {
    local victim successor begin
    victim=$(holders) begin=${EPOCHREALTIME/[.,]/}
    "$2" "$victim"
    wait_for 60 "the address leaves $victim" has_moved_from "$victim"
    say "$1: the address moved within $(((${EPOCHREALTIME/[.,]/} - begin) / 1000)) ms"
    successor=$(holders)
    wait_for 60 "the virtual IP" responds
    "$3" "$victim"
    await_healthy
    sleep 5
    is_only_holder "$successor" || fail "$1: the address moved from $successor to $(holders | xargs) after the repair"
}

kill_haproxy() { on "$1" pkill -KILL -x haproxy; }
freeze_haproxy() { on "$1" pkill -STOP -x haproxy; }
thaw_haproxy() { on "$1" pkill -CONT -x haproxy; }

# The address must stay where it is until the device has confirmed.
cut_off_and_fence() {
    unplug "$1"
    wait_for 60 "a fence request for $1" test -e "$work/fence/$1"
    sleep 3
    if holders | grep -vx "$1"; then fail "the address moved before $1 was fenced"; fi
    stop_machine "$1"
    rm "$work/fence/$1"
}

has_no_holder() { [ -z "$(holders)" ]; }

check_lost_quorum() {
    local machine survivor
    survivor=$(holders)
    for machine in "${masters[@]}"; do
        if [ "$machine" != "$survivor" ]; then stop_machine "$machine"; fi
    done
    wait_for 60 "the release of the address" has_no_holder
    sleep 3
    on "$survivor" pgrep -x haproxy >/dev/null || fail "HAProxy was stopped on a master without quorum"
    step "$survivor" quorum
    wait_for 60 "the address on the last master" is_only_holder "$survivor"
    say "the last master released the address, and took it again when its quorum was lowered"
}

need_packages ip=iproute2 openssl=openssl curl=curl pgrep=procps
need_failover_packages
start_machines
await_healthy
say "the virtual IP responds, and each master writes to the store"
case $mode in
    keepalived)
        check_fault "HAProxy hangs" freeze_haproxy thaw_haproxy
        check_fault "power loss" stop_machine boot
        ;;
    pacemaker)
        check_fault "power loss" stop_machine boot
        check_fault "partition" unplug plug
        check_fault "HAProxy is killed" kill_haproxy true
        check_fault "HAProxy hangs" freeze_haproxy true
        check_lost_quorum
        ;;
    fenced) check_fault "partition with fencing" cut_off_and_fence boot ;;
esac
echo "failover.sh: ok: $mode"
