#!/usr/bin/env bash
# Injects slow disks, bad networks and memory pressure into Almadia and etcd, and prints the results as a Markdown table.
#
#   scripts/failures/run.sh [--short] [--system almadia|etcd|both] [SCENARIO...]      --help lists the rest
#
# ALMADIA names the binary. ALMADIA_ETCD_BIN names etcd's; without it, etcd 3.7 is built once. Needs Linux 5.19 or
# later, and root or unprivileged user namespaces.
set -euo pipefail
here=$(dirname "$0")
# shellcheck source=../lib/tools.sh
source "$here/../lib/tools.sh"

need_packages ip=iproute2 faketime=faketime >&2
need_python_packages failures h2==4.4.1
exec "$python" -B "$here/main.py" --etcd-cache "$tools_cache/etcd-3.7" "$@"
