#!/usr/bin/env bash
# Plants changes in a small workspace: scripts/releases/public-api.sh must name each break and accept the other changes.
set -euo pipefail
scripts=$(realpath "$(dirname "$0")/..")
# shellcheck source=../lib/outcome.sh
source "$scripts/lib/outcome.sh"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/a clone"
cd "$work/a clone"
cp "$scripts/../rust-toolchain.toml" .

# library NAME [DEPENDENCY] <SOURCE
library() {
    mkdir -p "crates/$1/src"
    printf '[package]\nname = "almadia-%s"\nversion = "%s"\nedition = "2024"\n[dependencies]\n%s\n' \
        "$1" "$version" "${2:+almadia-$2.path = \"../$2\"}" >"crates/$1/Cargo.toml"
    cat >"crates/$1/src/lib.rs"
    # Older than anything in the cache, which Cargo takes for unchanged.
    touch -d 2001-01-01 "crates/$1/src/lib.rs"
}

# expect CODE COMMIT TEXT...
expect() {
    local code=0 text
    cargo generate-lockfile --quiet --offline
    PUBLIC_API_CACHE=$work/cache "$scripts/releases/public-api.sh" "$2" . >"$work/log" 2>&1 || code=$?
    [ "$code" != 75 ] || retryable "$(cat "$work/log")"
    [ "$code" = "$1" ] || fail "exit code $code, not $1: $(cat "$work/log")"
    for text in "${@:3}"; do
        grep -qF "$text" "$work/log" || fail "the output lacks $text: $(cat "$work/log")"
    done
}

version=0.2.0
printf '[workspace]\nresolver = "3"\nmembers = ["crates/*"]\n' >Cargo.toml
library low <<<'pub fn shared() {}'
library spare <<<'pub fn only() {}'
library high low <<'RUST'
pub fn plain() {}
#[doc(hidden)] pub fn hidden() {}
pub use almadia_low::shared;
#[derive(Clone)] pub struct Moved { pub first: u8 }
pub enum Kind { First }
#[doc(hidden)] pub mod internal { pub fn unpromised() {} pub fn exported() {} }
pub use internal::exported;
RUST
cargo generate-lockfile --quiet --offline
git init --quiet
git add .
git -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false commit --quiet --message release
expect 3 absent SKIPPED

library low <<<'pub fn shared() {} #[derive(Clone)] pub struct Renamed { pub first: u8 }'
library high low <<'RUST'
pub fn plain() {}
pub fn added() {}
pub fn exported() {}
#[doc(hidden)] pub fn hidden() {}
#[doc(hidden)] pub use almadia_low::{Renamed as Moved, shared};
pub enum Kind { First }
RUST
expect 0 HEAD

version=0.3.0
rm -r crates/spare
library low <<<'pub fn shared() {} pub struct Moved { pub first: u8, pub second: u8 }'
library high low <<<'pub use almadia_low::Moved; pub enum Kind { First, Second }'
expect 1 HEAD almadia_high::{plain,hidden,shared,exported} almadia_spare::only Moved.second Kind:Second 'no longer derives Clone'
echo "public-api.sh: ok: each planted break fails the check, and a moved or internal item passes"
