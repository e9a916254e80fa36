#!/usr/bin/env bash
# Tries what is in target/dist by the steps of docs/install.md: the archives, the package in a fresh Debian under systemd, and image and
# chart through a registry. Needs root. Exit code 3: it cannot be tried here.
#
#   UPGRADE_FROM=COMMIT   also upgrade a cluster of that release to the binary of the Debian package
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/lib/tools.sh
source scripts/lib/debian.sh
source scripts/lib/engine.sh
fail() { echo "dist: FAILED: $*" >&2; exit 1; }
[ "$(id -u)" = 0 ] || unavailable "only root can start a fresh Debian"
need_packages debootstrap=debootstrap systemd-nspawn=systemd-container skopeo=skopeo docker-registry=docker-registry man=man-db pgrep=procps
need_helm
dist=${DIST:-$PWD/target/dist}
work=$(mktemp -d)
started=()
clean_up() {
    docker rm --force --volumes "almadia-$$" >/dev/null 2>&1 || true
    docker volume rm "almadia-$$" >/dev/null 2>&1 || true
    stop_engine
    kill "${started[@]}" 2>/dev/null || true
    wait
    rm -rf "$work"
}
trap clean_up EXIT

soon() {
    local deadline=$((SECONDS + 30))
    until "$@" >"$work/soon" 2>&1; do
        [ $SECONDS -lt $deadline ] || { echo "dist: RETRYABLE: $*: $(tail -n 5 "$work/soon")" >&2; exit 75; }
        sleep 0.2
    done
}

# greets WHAT COMMAND…: it ends with the value that the manual writes and reads.
greets() {
    local begin=$SECONDS
    "${@:2}" >"$work/greeted" 2>&1 && [ "$(tail -n 1 "$work/greeted")" = Hello ] || fail "$1: $(tail "$work/greeted")"
    echo "dist: $1: a value written and read after $((SECONDS - begin)) s"
}

check_archives() {
    local archive root port peer run
    (cd "$dist" && sha256sum --check --quiet SHA256SUMS)
    for archive in "$dist"/*.tar.gz; do
        tar -C "$work" -xf "$archive"
        root=$work/$(basename "$archive" .tar.gz) run=()
        if [ "${root##*-}" != "$(dpkg --print-architecture)" ]; then
            need_packages qemu-aarch64-static=qemu-user-static
            run=("qemu-$(sed 's/arm64/aarch64/; s/amd64/x86_64/' <<<"${root##*-}")-static")
        fi
        run+=("$root/bin/almadia")
        read -r port peer < <(python3 scripts/lib/ports.py 2)
        "${run[@]}" server --data-dir "$root/data" --listen-client-urls "http://127.0.0.1:$port" --listen-peer-urls "http://127.0.0.1:$peer" >/dev/null 2>&1 &
        started+=($!)
        soon "${run[@]}" put greeting Hello --endpoints "127.0.0.1:$port"
        greets "${root##*/}" "${run[@]}" get greeting --endpoints "127.0.0.1:$port"
        grep -q -- --data-dir <(man --manpath "$root/share/man" almadia-server 2>/dev/null) || fail "no man page"
        bash -c "source $root/share/bash-completion/completions/almadia && complete -p almadia" >/dev/null
        grep -q '^openraft ' "$root/share/doc/almadia/copyright" || fail "licences are missing"
    done
}

in_debian() { nsenter --all --target "$(pgrep --parent "$debian" --exact systemd)" env -i PATH=/usr/sbin:/usr/bin bash -ec "cd /dist; $1"; }

check_package() {
    local install
    install=$(manual_step docs/install.md debian | sed "s/^sudo //; s/_amd64/_$(dpkg --print-architecture)/")
    debootstrap --variant=minbase --include=systemd,dbus bookworm "$work/debian" "$(mirrors | sed -n 1p)" >"$work/log" 2>&1 ||
        unavailable "no fresh Debian: $(tail -n 1 "$work/log")"
    systemd-nspawn --directory "$work/debian" --boot --private-network --register=no --keep-unit --console=passive --bind-ro "$dist:/dist" --quiet >"$work/console" 2>&1 &
    debian=$!
    started+=("$debian")
    soon in_debian 'systemctl is-active multi-user.target'
    greets "a fresh Debian" in_debian "$install"
    in_debian '[ "$(stat -c %U:%a /var/lib/almadia)" = almadia:700 ]; systemd-analyze security --threshold 20 almadia >/dev/null' || fail "the service is not confined"
    greets "after kill -9" in_debian 'systemctl kill --signal KILL almadia; almadia get greeting --timeout 30s'
    in_debian 'cd "$(mktemp -d)"; almadia demo' >"$work/log" 2>&1 || fail "demo: $(tail "$work/log")"
    greets "purged and installed again" in_debian "dpkg --purge almadia; if systemctl is-active almadia; then exit 1; fi; $(grep -v ' put ' <<<"$install")"
}

check_registry() {
    local registry steps
    registry=127.0.0.1:$(python3 scripts/lib/ports.py 1)
    echo "{ version: 0.1, storage: { filesystem: { rootdirectory: $work/registry } }, http: { addr: '$registry' } }" >"$work/registry.yaml"
    docker-registry serve "$work/registry.yaml" >/dev/null 2>&1 &
    started+=($!)
    need_engine
    # This registry has no TLS, and the engine may be a shared one.
    steps=$(manual_step docs/install.md push | sed "s/registry.example/$registry/; s/skopeo copy/& --dest-tls-verify=false/")
    soon env -C "$dist" bash -ec "$steps"
    steps=$(manual_step docs/install.md container | sed -E "s/registry.example/$registry/; s/-p [0-9.:]+//; s/(--name|-v|exec) almadia/&-$$/g")
    greets "the image" bash -ec "$steps"
    [ "$(skopeo inspect --raw "oci-archive:$(echo "$dist"/almadia-server-*)" | grep -o '"architecture"' | wc -l)" = "$(find "$dist" -name '*.deb' | wc -l)" ] ||
        fail "the image lacks an architecture"
    "$helm" template almadia "oci://$registry/charts/almadia" --plain-http --set "image.registry=$registry" >"$work/rendered" 2>&1
    grep -q "image: $registry/almadia/server:" "$work/rendered" || fail "the chart: $(tail -n 3 "$work/rendered")"
    "$helm" template archive "$dist"/almadia-beside-etcd-*.tgz >/dev/null || fail "the chart that archives etcd"
}

check_upgrade() {
    dpkg-deb --extract "$dist"/almadia_*_"$(dpkg --print-architecture)".deb "$work/package"
    scripts/releases/upgrade.sh "$UPGRADE_FROM" "$work/package/usr/bin/almadia"
}

check_archives
[ -z "${UPGRADE_FROM:-}" ] || check_upgrade
check_registry
check_package
echo "dist: all hold"
