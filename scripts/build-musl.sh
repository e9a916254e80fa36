#!/usr/bin/env bash
# Builds the static program and prints its path as the last line. Needs rustup; installs Debian's musl-tools for this machine's
# architecture, and Zig from PyPI as the C compiler for the other.
#
#   build-musl.sh [x86_64|aarch64]
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/lib/tools.sh
architecture=${1:-$(uname -m)}
target=$architecture-unknown-linux-musl
{
    command -v rustup >/dev/null || unavailable "there is no rustup; build in a container instead: docker build ."
    rustup target add "$target" || unavailable "the Rust target $target cannot be had"
    if [ "$architecture" = "$(uname -m)" ]; then
        need_packages musl-gcc=musl-tools
        cargo build --release --locked --bin almadia --target "$target"
    else
        need_python_packages zig-0.17.1 ziglang==0.17.1 cargo-zigbuild==0.25.1
        PATH=${python%/*}:$PATH cargo zigbuild --release --locked --bin almadia --target "$target"
    fi
} >&2
echo "${CARGO_TARGET_DIR:-target}/$target/release/almadia"
