#!/usr/bin/env bash
# Runs the manual's procedures as printed, on three members, and checks their results. See scripts/README.md.
#
#   scripts/procedures/run.sh [--old BINARY] [PAGE | PAGE/SCENARIO]...      --help lists the scenarios
#
# Exit code 3: user namespaces, MinIO or age are unavailable.
set -euo pipefail
# Scenarios mostly wait for elections and shutdowns, so there can be more jobs than cores.
exec "$(dirname "$0")/../test.sh" --suite tests/procedures --jobs=4 "${@/#--verbose/-rA}"
