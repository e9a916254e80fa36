#!/usr/bin/env bash
# Runs the manual's procedures as printed, on three members, and checks their results. See scripts/README.md.
#
#   scripts/procedures/run.sh [--old BINARY] [PAGE | PAGE/SCENARIO]...      --help lists the scenarios
#
# Exit code 3: user namespaces, MinIO or age are unavailable.
set -euo pipefail
scripts=$(realpath "$(dirname "$0")/..")
# shellcheck source=../lib/tools.sh
source "$scripts/lib/tools.sh"

export PATH=$PATH:/usr/sbin
need_packages ip=iproute2 age-keygen=age
unshare --map-root-user --net --pid --fork --mount-proc ip link add switch type bridge ||
    unavailable "cannot create namespaces with a network bridge"
minio=$(find_minio)
MINIO=$minio PYTHONPATH=$scripts PYTHONDONTWRITEBYTECODE=1 exec python3 "$scripts/procedures/main.py" "$@"
