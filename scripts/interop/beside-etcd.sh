#!/usr/bin/env bash
# Archives a real etcd and undoes changes on it: the steps of docs/guides/beside-etcd.md, then faults. See lib.sh for
# ALMADIA and ALMADIA_ETCD_BIN. From etcd 3.6 on, etcdutl must lie beside etcd. Arguments choose cases of
# tests/interop/beside.
set -euo pipefail
# shellcheck source=scripts/interop/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

find_programs both
need openssl openssl
ALMADIA_ETCD_BIN=$etcd DATA_DIR=$work "$checkout/scripts/test.sh" --suite tests/interop/beside "$@"
