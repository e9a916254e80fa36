#!/usr/bin/env bash
# Builds the binary of an earlier commit, once, and prints its path.
#
#   scripts/releases/build.sh COMMIT
#   BINARY_0e849ff=/PATH      an existing binary of the commit with these first seven digits, instead of a build
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/lib/outcome.sh
commit=$(git rev-parse --quiet --verify "${1:?usage: build.sh COMMIT}^{commit}") || skip "this clone lacks the commit $1"
supplied=BINARY_${commit:0:7}
[ -z "${!supplied:-}" ] || ALMADIA=${!supplied} exec scripts/lib/binary.py
binary=$PWD/target/releases/$commit/almadia

if [ ! -x "$binary" ]; then
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    git archive "$commit" | tar -x -C "$work"
    # Without optimisation: the tests need its formats and its protocol, not its speed.
    (cd "$work" && CARGO_TARGET_DIR=target CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off \
        cargo build --release --locked --quiet --bin almadia)
    install -D "$work/target/release/almadia" "$binary"
fi
echo "$binary"
