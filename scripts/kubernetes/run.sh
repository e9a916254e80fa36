#!/usr/bin/env bash
# Almadia on a real Kubernetes, and under one: a cluster of five machines whose store is three members of Almadia (lib.sh), on which the
# chart is installed, tested, validated, scaled and upgraded. Needs root. Exit code 3: it cannot be had here.
#
#   ALMADIA=FILE    the program (default: target/debug/almadia). A static one runs in the product's own empty image
#   KUBERNETES_RELEASE=1.34.3   use conda-forge's build of that release instead of compiling Kubernetes
#   ROWS="a b"      only these rows, in the order given
#   KEEP=1          leave the logs in place and print their directory
set -euo pipefail
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
chmod 755 "$work"
source scripts/kubernetes/lib.sh
source scripts/kubernetes/rows.sh
source scripts/kubernetes/production.sh
source scripts/kubernetes/features.sh
source scripts/kubernetes/operator.sh
source scripts/kubernetes/undo.sh
source scripts/kubernetes/pair.sh
trap clean_up EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

[ "$(id -u)" = 0 ] || unavailable "only root can make machines out of namespaces"
almadia=$(scripts/lib/binary.py)
find_programs
need_helm
write_settings
make_images
stop_engine
say "images made"
start_control_plane
say "Kubernetes $kubernetes_version runs on $("$almadia" --version | head -n 1)"
add_machines 5
make_volumes
say "$machines machines are ready"

rows=(store_leader_killed store_moved undo install api_requests stale_dns helm_test validate scale lost_disk upgrade plain_manifests bucket
    backup_volume continuous_backup quotas read_replicas cert_manager wildcard guards survivor pair operator)
if [ -n "${ROWS:-}" ]; then read -r -a rows <<<"$ROWS"; fi
for row in "${rows[@]}"; do
    begin=$SECONDS
    "row_$row"
    say "OK $row ($((SECONDS - begin)) s)"
done
echo "kubernetes: ${#rows[@]} rows hold on Kubernetes $kubernetes_version"
