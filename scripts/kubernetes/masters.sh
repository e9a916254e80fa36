#!/usr/bin/env bash
# Builds three masters behind a virtual IP and two workers on this machine, by the steps of docs/control-plane.md, and drills them.
# Needs root. It fails if an acknowledged object is missing, a watch misses one, or the pod cannot be reached; times are only reported.
#
#   masters.sh [--keep] [--external] [--pacemaker] [--upgrade] [DRILL…]
#   masters.sh --down
#
#   --keep         leave the cluster running; later calls drill it, until --down
#   --external     members as services of their own instead of static pods
#   --pacemaker    Pacemaker and Corosync, without fencing, instead of keepalived
#   --upgrade      start with conda-forge's Kubernetes 1.33 and upgrade it to 1.34; other drills run only if they are named
#   KUBERNETES_RELEASE=1.34.3   use conda-forge's build of that release instead of compiling Kubernetes
#   ALMADIA=FILE   the program (default: target/release/almadia)
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/lib/tools.sh
refuse() { echo "masters: $*" >&2; exit 1; }

faults=(quiet store_leader api_server balancer power power_other freeze cut_off blackout)
# These work on the static pod.
repairs=(replace_members data_rollback restore_all two_lost alerts)
# Each of these runs once per cluster, in this order.
upgrades=(upgrade_rollback upgrade)
upgrade_from=1.33.4 upgrade_to=1.34.3
kept=$tools_cache/masters
keep="" down="" topology=stacked failover=keepalived upgrade="" drills=()
for word in "${@,,}"; do
    case $word in
        --keep) keep=1 ;;
        --down) down=1 ;;
        --external) topology=external ;;
        --pacemaker) failover=pacemaker ;;
        --upgrade) upgrade=1 ;;
        -h | --help) sed -n '2,/^set /s/^# \?//p' scripts/kubernetes/masters.sh; echo "Drills: ${faults[*]} ${repairs[*]} ${upgrades[*]}"; exit ;;
        *) drills+=("${word//-/_}") ;;
    esac
done
if [ -d "$kept" ]; then
    [ "$topology" = stacked ] || grep -qx external "$kept/topology" || refuse "the kept cluster has a stacked store: run --down first"
    [ "$failover" = keepalived ] || grep -qx pacemaker "$kept/failover" || refuse "the kept cluster uses keepalived: run --down first"
    [ -z "$upgrade" ] || [ -e "$kept/upgrade-pending" ] || refuse "the kept cluster has no pending upgrade: run --down first"
    topology=$(cat "$kept/topology")
    if grep -qsx pacemaker "$kept/failover"; then failover=pacemaker; fi
    if [ -e "$kept/upgrade-pending" ]; then upgrade=1; fi
elif [ -n "$down" ]; then
    echo "masters: no cluster is kept"
    exit
fi
known=("${faults[@]}")
if [ "$topology" = stacked ]; then known+=("${repairs[@]}"); fi
if [ -n "$upgrade" ]; then
    [ "$topology" = stacked ] || refuse "--upgrade tests the static pod, and cannot be combined with --external"
    known+=("${upgrades[@]}")
    if [ "${#drills[@]}" = 0 ]; then drills=("${upgrades[@]}"); fi
    export KUBERNETES_RELEASE=$upgrade_from
fi
for drill in "${drills[@]}"; do [[ " ${known[*]} " == *" $drill "* ]] || refuse "drill $drill is not available; the drills are: ${known[*]}"; done
if [ "${#drills[@]}" = 0 ]; then drills=("${known[@]}"); fi
[ "$(id -u)" = 0 ] || unavailable "creating namespaces requires root"
# The drills measure outages. A kept cluster has its own copy of the binary.
almadia=$(scripts/lib/binary.py --release) || [ -d "$kept" ]
[ -d "$kept" ] || command -v go >/dev/null || unavailable "Go is required to build Kubernetes and the load generator"

if [ -d "$kept" ]; then work=$(realpath "$kept") keep=1; else work=$(mktemp -d); fi
source scripts/kubernetes/lib.sh
source scripts/kubernetes/masters/cluster.sh
source scripts/kubernetes/masters/drills.sh
source scripts/kubernetes/masters/alerts.sh
source scripts/kubernetes/masters/upgrade.sh

if [ -n "$down" ]; then
    rm "$kept"
    # After a reboot the recorded ids belong to other processes.
    [ -e "/run/netns/$lab" ] || rm -f "$work"/*.pid
    clean_up
fi
leave_running() {
    local code=$? name
    print_failure_logs "$code" "$work" || true
    stop_engine
    for name in load prometheus; do stop "$name" 2>/dev/null || true; done
    echo "The cluster is still running: try $work/bin/kubectl get nodes. To remove it, run scripts/kubernetes/masters.sh --down"
}
if [ -n "$keep" ]; then trap leave_running EXIT; else trap clean_up EXIT; fi
trap 'exit 130' INT
trap 'exit 143' TERM

if [ ! -d "$kept" ]; then
    echo "$topology" >"$work/topology"
    echo "$failover" >"$work/failover"
    if [ -n "$upgrade" ]; then touch "$work/upgrade-pending"; fi
    if [ -n "$keep" ]; then mkdir -p "$tools_cache" && ln -sfn "$work" "$kept"; fi
    build_cluster
fi
[ -e "/run/netns/$lab" ] && [ -e "$work/built" ] || refuse "the kept cluster is incomplete: run --down first"
begin_table
for drill in "${drills[@]}"; do
    settle
    "drill_$drill"
done
cat "$work/table"
echo "masters: ${#drills[@]} drills passed on Kubernetes $("$programs/kubeadm" version --output short), $topology store, $failover"
