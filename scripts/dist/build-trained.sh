#!/usr/bin/env bash
# Builds the static program for this machine with profile-guided optimisation, and prints its path as the last line: first a program that
# counts its branches, then, after train.py has put that to work, the real one.
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/lib/tools.sh
rustup component add llvm-tools >&2 || unavailable "training needs rustup's llvm-tools, which cannot be had"
merge=$(dirname "$(rustc --print target-libdir)")/bin/llvm-profdata
profiles=$(realpath -m "${CARGO_TARGET_DIR:-target}/profiles")
rm -rf "$profiles"

# build FLAG: the encoded form of the flags takes a path with blanks.
build() {
    local flags
    read -ra flags <<<"${RUSTFLAGS:-}"
    flags+=("$1")
    CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && echo "${flags[*]}") scripts/build-musl.sh
}

counting=$(build "-Cprofile-generate=$profiles")
# If the training fails, it must not be taken for a release.
mkdir -p "$profiles"
mv "$counting" "$profiles/almadia"
ALMADIA=$profiles/almadia scripts/dist/train.py >&2
"$merge" merge --output "$profiles/all.profdata" "$profiles"/*.profraw
build "-Cprofile-use=$profiles/all.profdata"
