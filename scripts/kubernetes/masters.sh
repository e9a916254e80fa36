#!/usr/bin/env bash
# Builds three masters behind a virtual IP and two workers on this machine, by the steps of docs/control-plane.md, and drills them.
# Needs root. It fails if an acknowledged object is missing, a watch misses one, or the pod cannot be reached; times are only reported.
#
#   masters.sh [--keep] [--external] [DRILL…]
#   masters.sh --down
#
#   --keep         leave the cluster running; later calls drill it, until --down
#   --external     members as services of their own instead of static pods
#   ALMADIA=FILE   the program (default: target/release/almadia)
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/lib/tools.sh
refuse() { echo "masters: $*" >&2; exit 1; }

faults=(quiet store_leader api_server power power_other freeze cut_off blackout)
# These work on the static pod.
repairs=(replace_members restore_all two_lost alerts)
kept=$tools_cache/masters
keep="" down="" topology=stacked drills=()
for word in "${@,,}"; do
    case $word in
        --keep) keep=1 ;;
        --down) down=1 ;;
        --external) topology=external ;;
        -h | --help) sed -n '2,/^set /s/^# \?//p' scripts/kubernetes/masters.sh; echo "Drills: ${faults[*]} ${repairs[*]}"; exit ;;
        *) drills+=("${word//-/_}") ;;
    esac
done
if [ -d "$kept" ]; then
    [ "$topology" = stacked ] || grep -qx external "$kept/topology" || refuse "the kept cluster is stacked: --down first"
    topology=$(cat "$kept/topology")
elif [ -n "$down" ]; then
    echo "masters: no cluster is kept"
    exit
fi
known=("${faults[@]}")
if [ "$topology" = stacked ]; then known+=("${repairs[@]}"); fi
for drill in "${drills[@]}"; do [[ " ${known[*]} " == *" $drill "* ]] || refuse "$drill is no drill here; there are: ${known[*]}"; done
if [ "${#drills[@]}" = 0 ]; then drills=("${known[@]}"); fi
[ "$(id -u)" = 0 ] || unavailable "only root can make machines out of namespaces"
almadia=$(realpath -m "${ALMADIA:-target/release/almadia}")
[ -d "$kept" ] || [ -x "$almadia" ] || refuse "$almadia is not a program: cargo build --release"
[ -d "$kept" ] || command -v go >/dev/null || unavailable "Go is missing, which builds Kubernetes"

if [ -d "$kept" ]; then work=$(realpath "$kept") keep=1; else work=$(mktemp -d); fi
source scripts/kubernetes/lib.sh
source scripts/kubernetes/masters/cluster.sh
source scripts/kubernetes/masters/drills.sh
source scripts/kubernetes/masters/alerts.sh

if [ -n "$down" ]; then
    rm "$kept"
    # After a reboot the recorded ids belong to other processes.
    [ -e "/run/netns/$lab" ] || rm -f "$work"/*.pid
    clean_up
fi
leave_running() {
    local name
    stop_engine
    for name in load prometheus; do stop "$name" 2>/dev/null || true; done
    echo "The cluster runs on: $work/bin/kubectl get nodes. End it: scripts/kubernetes/masters.sh --down"
}
if [ -n "$keep" ]; then trap leave_running EXIT; else trap clean_up EXIT; fi
trap 'exit 130' INT
trap 'exit 143' TERM

if [ ! -d "$kept" ]; then
    echo "$topology" >"$work/topology"
    if [ -n "$keep" ]; then mkdir -p "$tools_cache" && ln -sfn "$work" "$kept"; fi
    build_cluster
fi
[ -e "/run/netns/$lab" ] && [ -e "$work/built" ] || refuse "the kept cluster is not whole: --down first"
begin_table
for drill in "${drills[@]}"; do
    settle
    "drill_$drill"
done
cat "$work/table"
echo "masters: ${#drills[@]} drills hold on Kubernetes $kubernetes_version, $topology store"
