#!/usr/bin/env bash
# Archives a real etcd and undoes changes on it: the steps of docs/guides/beside-etcd.md, then faults. See lib.sh for
# ALMADIA and ALMADIA_ETCD_BIN. From etcd 3.6 on, etcdutl must lie beside etcd. Arguments choose cases of beside/cases.py.
set -euo pipefail
# shellcheck source=scripts/interop/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

find_programs both
need openssl openssl
need age-keygen age
helm=$(. "$checkout/scripts/lib/tools.sh" && need_helm >&2 && echo "$helm")
HELM=$helm ALMADIA=$almadia ALMADIA_ETCD_BIN=$etcd DATA_DIR=$work PYTHONPATH=$checkout/scripts \
    python3 -B "$checkout/scripts/interop/beside/cases.py" "$@"
