#!/usr/bin/env bash
# Tests power loss on ext4, XFS and Btrfs in a virtual machine. See docs/internals/power-loss.md.
#
#   scripts/vm/power/run.sh [--short] [WORKLOAD...]      --help lists the rest
#
# ALMADIA names a dynamically linked binary. ALMADIA_ETCD_BIN names etcd's; without it, etcd 3.7 is built once.
set -euo pipefail
here=$(dirname "$0")
# shellcheck source=../../lib/tools.sh
source "$here/../../lib/tools.sh"

ALMADIA=$("$here/../../lib/binary.py" --release)
export ALMADIA
if [ -z "${ALMADIA_ETCD_BIN:-}" ]; then
    "$here/../../build-etcd.sh" "$tools_cache/etcd-3.7" >&2
    export ALMADIA_ETCD_BIN=$tools_cache/etcd-3.7/bin/etcd
fi
exec "$here/../../test.sh" --suite tests/vm/power -s --exitfirst "$@"
