#!/usr/bin/env bash
# Checks with cargo-semver-checks that the library crates keep the public items of an earlier commit.
#
#   scripts/releases/public-api.sh COMMIT [CLONE]      default: this clone, with its uncommitted changes
set -euo pipefail
clone=$(realpath "${2:-$(dirname "$0")/../..}")
cd "$(dirname "$0")/../.."
source scripts/lib/tools.sh
source scripts/lib/outcome.sh

# It must read the rustdoc JSON of rust-toolchain.toml's release.
checker_version=0.51.0
checker=$tools_cache/cargo-semver-checks-$checker_version/bin/cargo-semver-checks
cache=${PUBLIC_API_CACHE:-$tools_cache/public-api}
rustdoc_flags="-Z unstable-options --output-format=json --document-private-items --document-hidden-items --cap-lints=allow"
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0 CARGO_PROFILE_DEV_OPT_LEVEL=0

install_checker() {
    echo "building cargo-semver-checks $checker_version (minutes, once)"
    # Its manifest optimises the dependencies even in a debug build.
    cargo install --quiet --locked --debug --config 'profile.dev.package."*".opt-level=0' \
        --root "${checker%/bin/*}" "cargo-semver-checks@$checker_version" || retryable "cannot install cargo-semver-checks"
}

# document SOURCES OUTPUT: writes a directory with the rustdoc JSON of each library.
# Cargo runs in this directory, so that both sides use the same toolchain.
document() {
    local -x CARGO_TARGET_DIR=$cache/target
    local options=(--quiet --locked --manifest-path "$1/Cargo.toml")
    cargo fetch "${options[@]}" --target host-tuple || retryable "cannot fetch the dependencies of $1"
    # Cargo judges the workspace's crates by modification times, and would take one side's for the other's.
    cargo clean "${options[@]}" --workspace
    rm -rf "$CARGO_TARGET_DIR/doc"
    RUSTC_BOOTSTRAP=1 RUSTDOCFLAGS=$rustdoc_flags cargo doc "${options[@]}" --workspace --no-deps --lib ||
        fail "cannot document $1"
    mv "$CARGO_TARGET_DIR/doc" "$2"
}

release=${1:?usage: public-api.sh COMMIT [CLONE]}
commit=$(git -C "$clone" rev-parse --quiet --verify "$release^{commit}") || skip "this clone lacks the commit $release"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$cache"
# Clones share the cache, and Cargo's own lock covers only one command.
exec 9>"$cache/lock"
flock 9

baseline=$cache/$commit-$({ rustdoc -vV && echo "$rustdoc_flags"; } | sha256sum | cut -c 1-12)
if [ ! -d "$baseline" ]; then
    git -C "$clone" archive --prefix=released/ "$commit" | tar -x -C "$work"
    document "$work/released" "$baseline"
fi
document "$clone" "$work/current"
scripts/releases/merge-rustdoc.py "$baseline"/almadia*.json >"$work/released.json"
scripts/releases/merge-rustdoc.py "$work"/current/almadia*.json >"$work/current.json"

[ -x "$checker" ] || install_checker
# Without the release type, a step from 0.2 to 0.3 would permit every break.
"$checker" semver-checks --release-type minor --baseline-rustdoc "$work/released.json" --current-rustdoc "$work/current.json" ||
    fail "the crates are not compatible with $release; keep each released name as an alias in its crate's released.rs"
echo "public-api.sh: ok: the crates keep the public items of $release"
