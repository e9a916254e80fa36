#!/usr/bin/env bash
# Makes a release in target/dist: archives, Debian packages, images, charts and checksums. On Debian or Ubuntu; it pushes nothing.
#
#   dist.sh [amd64] [arm64]   default: both
#   REGISTRY=HOST[/PATH]      where the chart looks for its images (default: localhost)
#   BASE=IMAGE                an image with a shell; with it the client's image is made too
#   TRAIN=0                   without profile-guided optimisation: half the time, and a slower program
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/lib/tools.sh
source scripts/lib/images.sh
fail() { echo "dist: $*" >&2; exit 1; }
umask 022

declare -A programs=() processors=([amd64]=x86_64 [arm64]=aarch64)
[ $# -gt 0 ] || set -- amd64 arm64
for word in "${@,,}"; do
    case $word in
        amd64 | x86[-_]64) programs[amd64]="" ;;
        arm64 | aarch64) programs[arm64]="" ;;
        *) fail "$word is no architecture here: give amd64, arm64, or nothing for both" ;;
    esac
done
registry=${REGISTRY:-localhost}
is_registry "$registry" || fail "REGISTRY is \"$registry\": give HOST[:PORT][/PATH] in lower case"
[[ ${TRAIN:-1} = [01] ]] || fail "TRAIN is \"$TRAIN\": give 0 or 1"
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
need_packages buildah=buildah readelf=binutils python3=python3 dpkg-deb=dpkg
need_helm
epoch=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
work=$(mktemp -d)
# Without root, the layers belong to subordinate user IDs, whose files only buildah's user namespace can remove.
trap 'rm -rf "$work" 2>/dev/null || buildah unshare rm -rf "$work"' EXIT
out=$work/dist
images=(server etcd ${BASE:+client})

buildah() { command buildah --root "$work/images" --runroot "$work/run" --storage-driver vfs "$@"; }

# build_program PROCESSOR: only a program that runs on this machine can be trained.
build_program() {
    if [ "$1" = "$(uname -m)" ] && [ "${TRAIN:-1}" = 1 ]; then scripts/dist/build-trained.sh; else scripts/build-musl.sh "$1"; fi
}

# make_shared PROGRAM: the files that all architectures have.
make_shared() {
    local share=$work/share
    mkdir -p "$share"/{man/man1,doc/almadia,bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
    "$1" man-pages "$share/man/man1"
    gzip -9n "$share"/man/man1/*
    "$1" completions bash >"$share/bash-completion/completions/almadia"
    "$1" completions zsh >"$share/zsh/vendor-completions/_almadia"
    "$1" completions fish >"$share/fish/vendor_completions.d/almadia.fish"
    cp LICENSE CHANGELOG.md "$share/doc/almadia/"
    scripts/dist/licences.py >"$share/doc/almadia/copyright"
}

# make_packages ARCHITECTURE
make_packages() {
    local root=$work/$1 name=almadia-$version-linux-$1
    install -D "${programs[$1]}" "$root/usr/bin/almadia"
    cp -r "$work/share" "$root/usr/"
    tar -C "$root" --transform "s/^usr/$name/" --sort name --owner 0 --group 0 --mtime "@$epoch" -czf "$out/$name.tar.gz" usr
    SOURCE_DATE_EPOCH=$epoch scripts/dist/make-deb.sh "$root" "$version" "$1" "$out" -Zxz -z3
}

# add_images ARCHITECTURE
add_images() {
    local name base context=$work/context-$1
    write_context "${programs[$1]}" "$context"
    cp "$work"/share/doc/almadia/copyright "$context/licenses/"
    for name in "${images[@]}"; do
        if [ "$name" = client ]; then base=$BASE; else base=scratch; fi
        buildah build --quiet --platform "linux/$1" --manifest "almadia-$name" --timestamp "$epoch" --build-arg "BASE=$base" \
            --label "org.opencontainers.image.version=$version" --file "deploy/images/$name.Dockerfile" "$context" >/dev/null
    done
}

make_charts() {
    local chart
    cp -r deploy/chart "$work/chart"
    cp -r deploy/beside-etcd/chart "$work/beside-etcd"
    sed -i "s#^  registry: localhost\$#  registry: $registry#" "$work"/{chart,beside-etcd}/values.yaml
    for chart in "$work"/{chart,beside-etcd} deploy/control-plane/chart; do
        "$helm" package "$chart" --version "$version" --app-version "$version" --destination "$out" >/dev/null
    done
    scripts/dist/chart-oci.py "$out/almadia-$version.tgz" "$version" "$out/almadia-chart-$version.oci.tar"
}

mkdir "$out"
for architecture in "${!programs[@]}"; do
    programs[$architecture]=$(build_program "${processors[$architecture]}")
    is_static "${programs[$architecture]}" || fail "${programs[$architecture]} is not static"
done
native=${programs[$(dpkg --print-architecture)]:-$(scripts/build-musl.sh)}
make_shared "$native"
for architecture in "${!programs[@]}"; do
    make_packages "$architecture"
    add_images "$architecture"
done
for name in "${images[@]}"; do
    buildah manifest push --quiet --all "almadia-$name" "oci-archive:$out/almadia-$name-$version.oci.tar:$registry/almadia/$name:$version"
done
make_charts
(cd "$out" && sha256sum -- almadia* >SHA256SUMS)
mkdir -p target
rm -rf target/dist
mv "$out" target/dist
du -h target/dist/*
