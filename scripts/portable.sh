#!/usr/bin/env bash
# Checks the code for other systems than Linux, without such a system.
#
#   scripts/portable.sh check   type-checks the workspace and its tests for aarch64-apple-darwin
#   scripts/portable.sh run     runs the disk tests and the demo on the portable fallbacks, the demo without /proc and /sys
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/lib/tools.sh
source scripts/lib/outcome.sh

check() {
    local target=aarch64-apple-darwin
    rustup target add "$target" || skip "rustup cannot install the target $target"
    # The C dependencies need Apple's SDK, and a type check does not link them.
    CC_aarch64_apple_darwin=$PWD/scripts/lib/empty-object.sh \
        cargo check --quiet --locked --workspace --all-targets --target "$target" --target-dir "$tools_cache/target-darwin"
    echo "portable: the workspace type-checks for $target"
}

run() {
    export CARGO_TARGET_DIR=$PWD/target/portable CARGO_PROFILE_DEV_OPT_LEVEL=0
    local binary=$CARGO_TARGET_DIR/debug/almadia
    # The portable build has no direct writes.
    cargo test --quiet --locked --package almadia-disk --features portable -- --skip direct_writes_are_visible
    cargo build --quiet --locked --features almadia-server/portable
    unshare --map-root-user --mount true || skip "/proc cannot be hidden without user namespaces"
    # On Linux, the standard library finds the running program only through /proc/self/exe.
    # shellcheck disable=SC2016
    unshare --map-root-user --mount sh -ec \
        'mount -t tmpfs none /sys; mount -t tmpfs none /proc; mkdir /proc/self; ln -s "$0" /proc/self/exe; exec "$0" demo' "$binary"
}

case ${1:-} in
    check | run) "$1" ;;
    *) fail "expected check or run" ;;
esac
