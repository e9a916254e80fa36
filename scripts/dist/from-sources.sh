#!/usr/bin/env bash
# Installs from sources in the three ways of docs/install.md, and runs what each gives. Needs root. Exit code 3: it cannot be tried here.
# The builds are not optimised, which makes them three times as quick.
#
#   from-sources.sh [cargo] [docker] [podman]   default: all
#   UPGRADE_FROM=COMMIT                         also upgrade a cluster of that release to the binary that Cargo installs
#   OPTIMIZE=1                                  keep the release profile, so that CARGO_TARGET_DIR can supply dependencies
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/lib/tools.sh
source scripts/lib/engine.sh
fail() { echo "from-sources: FAILED: $*" >&2; tail -n 15 "$work/log" >&2; exit 1; }
work=$(mktemp -d)
rust=localhost/almadia-rust:$$ server=localhost/almadia-server:$$
clean_up() {
    docker rm --force --volumes "almadia-$$" >/dev/null 2>&1 || true
    docker rmi "$server" "$rust" "$rust-plain" >/dev/null 2>&1 || true
    stop_engine
    rm -rf "$work"
}
trap clean_up EXIT
[ "${OPTIMIZE:-0}" = 1 ] || export CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off

with_cargo() {
    cargo install --locked --git "file://$PWD" --rev "$(git rev-parse HEAD)" --root "$work/root" almadia >"$work/log" 2>&1 || fail "cargo install"
    mkdir "$work/empty"
    env -C "$work/empty" "$work/root/bin/almadia" demo >"$work/log" 2>&1 || fail "demo"
    [ -z "${UPGRADE_FROM:-}" ] || scripts/releases/upgrade.sh "$UPGRADE_FROM" "$work/root/bin/almadia"
}

need_rust_image() {
    need_engine
    if docker image inspect "$rust" >/dev/null 2>&1; then return; fi
    scripts/rust-image.sh "$rust-plain" >/dev/null
    { echo "FROM $rust-plain"; env | sed -n 's/^CARGO_PROFILE_/ENV &/p'; } | docker build --quiet --tag "$rust" - >"$work/log" 2>&1 || fail "the image with Rust"
}

# The image as it is, without arguments and without a network.
image_greets() {
    docker run --detach --network none --name "almadia-$$" "$server" >"$work/log" 2>&1 &&
        docker exec "almadia-$$" almadia put greeting Hello --timeout 30s >"$work/log" 2>&1 &&
        [ "$(docker exec "almadia-$$" almadia get greeting | tail -n 1)" = Hello ] || fail "the image does not serve"
    docker rm --force --volumes "almadia-$$" >/dev/null
    docker rmi "$server" >/dev/null
}

with_docker() {
    need_rust_image
    docker build --build-arg "RUST=$rust" --tag "$server" . >"$work/log" 2>&1 || fail "docker build"
    image_greets
}

podman() { command podman --root "$work/podman" --runroot "$work/podman-run" --cgroup-manager cgroupfs "$@"; }

with_podman() {
    need_packages /usr/bin/podman=podman
    need_rust_image
    docker save "$rust" | podman load >"$work/log" 2>&1 || fail "podman load"
    podman build --isolation chroot --build-arg "RUST=$rust" --tag "$server" . >"$work/log" 2>&1 || fail "podman build"
    podman save --quiet "$server" | docker load >/dev/null
    podman rmi --all --force >/dev/null
    image_greets
}

[ $# -gt 0 ] || set -- cargo docker podman
for way in "$@"; do
    declare -F "with_$way" >/dev/null || { echo "from-sources: $way is none of cargo, docker and podman" >&2; exit 2; }
done
for way in "$@"; do
    begin=$SECONDS
    "with_$way"
    echo "from-sources: $way: built and run after $((SECONDS - begin)) s"
done
