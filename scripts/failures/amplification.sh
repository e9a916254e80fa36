#!/usr/bin/env bash
# Runs generated histories of writes that cost more than their size, on small budgets and on small or faulty volumes.
#
#   scripts/failures/amplification.sh [--fills] [--plan] [SEED | FIRST-LAST]...      --help lists the rest
#
# ALMADIA names the binary. Needs Linux 5.19 or later, and root or unprivileged user namespaces.
set -euo pipefail
here=$(dirname "$0")
# shellcheck source=../lib/tools.sh
source "$here/../lib/tools.sh"

need_python_packages failures h2==4.4.1
exec "$python" -B "$here/amplification_main.py" "$@"
