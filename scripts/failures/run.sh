#!/usr/bin/env bash
# Injects slow disks, bad networks and memory pressure into Almadia and etcd, and prints the results as a Markdown table.
#
#   scripts/failures/run.sh [--short] [--system almadia|etcd|both] [SCENARIO...]      --help lists the rest
#
# ALMADIA names the binary. ALMADIA_ETCD_BIN names etcd's; without it, etcd 3.7 is built once. Needs Linux 5.19 or
# later, and root or unprivileged user namespaces.
set -euo pipefail
system=both
if [[ " $* " = *" --short "* ]]; then system=almadia; fi
exec "$(dirname "$0")/../test.sh" --release --suite tests/failures --system=$system --jobs=6 "$@"
