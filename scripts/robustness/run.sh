#!/usr/bin/env bash
# Runs etcd's robustness suite against Almadia. See docs/internals/robustness.md.
#
#   scripts/robustness/run.sh [SEED [TEST-FLAG...]]     for example: run.sh 7 -test.run 'TestAlmadia/KillAll'
#   scripts/robustness/run.sh SEED -test.run TestPair -pair 30m      two members and a witness
#   scripts/robustness/run.sh SEED -test.run TestAlmadia -distant    uneven delays, so that followers commit
#
#   ALMADIA=FILE            the binary (default: target/debug/almadia)
#   ALMADIA_ETCD_BIN=FILE   etcd 3.7 for the control run (default: built by scripts/build-etcd.sh)
#   ALMADIA_ARTEFACTS=DIR   failed runs keep their logs and histories in DIR/robustness (default: artefacts)
#   FULL=1                  all combinations
set -euo pipefail
scripts=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
# shellcheck source=../lib/outcome.sh
source "$scripts/lib/outcome.sh"

seed=${1:-$RANDOM}
[[ $seed =~ ^[0-9]{1,18}$ ]] || fail "the seed must be a decimal number of up to 18 digits, not \"$seed\""
almadia=$("$scripts/lib/binary.py")
results=$(realpath -m "${ALMADIA_ARTEFACTS:-$scripts/../artefacts}/robustness")
mkdir -p "$results"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Members read these as flags.
for variable in $(compgen -e | grep -E '^ETCD_' || true); do unset "$variable"; done

command -v go >/dev/null || skip "Go is not installed"
go mod download -C "$scripts/robustness" || skip "etcd's Go modules cannot be downloaded"
# The same versions and flags as in build-etcd.sh, so that etcd's packages are compiled once.
go test -C "$scripts/robustness" -c -trimpath -vet=off -ldflags '-s -w' -o "$work/robustness.test" .

etcd=${ALMADIA_ETCD_BIN:-}
if [ -z "$etcd" ] || [[ $("$etcd" --version) != "etcd Version: 3.7."* ]]; then
    "$scripts/build-etcd.sh" "$work/etcd" >/dev/null
    etcd=$work/etcd/bin/etcd
fi

full=false
if [ "${FULL:-}" = 1 ]; then full=true; fi
echo "robustness: seed $seed"
TMPDIR=$work "$work/robustness.test" -test.v -almadia "$almadia" -etcd "$(realpath "$etcd")" -results "$results" \
    -seed "$((10#$seed))" -full="$full" "${@:2}"
