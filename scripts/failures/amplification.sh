#!/usr/bin/env bash
# Runs generated histories of writes that cost more than their size, on small budgets and on small or faulty volumes.
#
#   scripts/failures/amplification.sh [--fills] [--plan] [SEED | FIRST-LAST]...      --help lists the rest
#
# ALMADIA names the binary. Needs Linux 5.19 or later, and root or unprivileged user namespaces.
set -euo pipefail
kind=test_history arguments=()
for argument in "$@"; do
    case $argument in
        --fills) kind=test_fill ;;
        --plan) arguments+=(--plan --collect-only --override-ini=verbosity_test_cases=-2) ;;
        --verbose) arguments+=(--capture=no) ;;
        *) arguments+=("$argument") ;;
    esac
done
exec "$(dirname "$0")/../test.sh" --release --suite tests/amplification -k $kind "${arguments[@]}"
