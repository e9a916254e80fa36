#!/usr/bin/env bash
# Moves data from a real etcd and back, by snapshots and live: the steps of docs/migration.md. See lib.sh for ALMADIA and
# ALMADIA_ETCD_BIN. From etcd 3.6 on, etcdutl must lie beside etcd. Arguments choose cases of move.py.
set -euo pipefail
# shellcheck source=scripts/interop/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

find_programs both
need openssl openssl
ALMADIA=$almadia DATA_DIR=$work PYTHONPATH=$checkout/scripts python3 -B "$checkout/scripts/interop/move.py" "$etcd" "$@"
