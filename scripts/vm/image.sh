#!/usr/bin/env bash
# Builds a guest image from Debian's packages, unless it is cached, and prints its directory. tests/vm boots it.
#
#   scripts/vm/image.sh minimal               vmlinuz, all its modules, and an initramfs tree with BusyBox
#   scripts/vm/image.sh debian [PACKAGE...]   a root file system with systemd and these packages; needs root
set -euo pipefail
here=$(dirname "$0")
# shellcheck source=../lib/tools.sh
source "$here/../lib/tools.sh"
# shellcheck source=../lib/outcome.sh
source "$here/../lib/outcome.sh"
# shellcheck source=../lib/debian.sh
source "$here/../lib/debian.sh"

suite=bookworm
kernel_package=linux-image-cloud-amd64
initramfs_modules='virtio_pci|virtio_blk|virtio_console|dm-log-writes|dm-flakey|xfs|btrfs'

build_minimal() {
    local root=$tmp/root modules
    unpack busybox-static "$(private_apt apt-cache depends "$kernel_package" | awk '/Depends:/ { print $2 }')"
    mv "$root"/boot/vmlinuz-* "$root/vmlinuz"
    cd "$root"
    modules=$(echo lib/modules/*)
    bin/busybox depmod -b "$root" "${modules##*/}"
    mkdir initramfs
    grep -E "/($initramfs_modules)\.ko:" "$modules/modules.dep" | grep -oE '[^: ]+' | sort -u | sed "s|^|$modules/|" |
        xargs cp --parents --target-directory=initramfs bin/busybox "$modules/modules.dep"
}

build_debian() {
    local packages
    [ "$(id -u)" -eq 0 ] || skip "debootstrap needs root"
    need_packages debootstrap=debootstrap
    packages=$(printf '%s,' systemd-sysv dbus kmod "$@")
    debootstrap --variant=minbase --include="${packages%,}" "$suite" "$tmp/root" \
        "$(awk '{ print $(NF - 2) }' "$tmp/sources.list")" >"$tmp/log" 2>&1 ||
        retryable "debootstrap failed: $(tail -n 5 "$tmp/log")"
    rm -f "$tmp"/root/var/cache/apt/archives/*.deb
}

profile=${1:-}
[[ $profile = minimal || $profile = debian ]] || fail "usage: image.sh minimal | debian [PACKAGE...]"
[ "$(uname -sm)" = "Linux x86_64" ] || skip "the guest runs this machine's programs, so it needs Linux on x86-64"
need_packages qemu-system-x86_64=qemu-system-x86 >&2

recipe="$suite $kernel_package $initramfs_modules $* $(declare -f "build_$profile")"
image=$tools_cache/vm/$profile-$(sha256sum <<<"$recipe" | cut -c 1-12)
if [ ! -d "$image" ]; then
    mkdir -p "$tools_cache/vm"
    tmp=$(mktemp -d "$image.XXXXXX")
    trap 'rm -rf --one-file-system "$tmp"' EXIT
    open_archive "$suite" "$kernel_package" || skip "found no archive of Debian $suite"
    "build_$profile" "${@:2}" >&2
    # A concurrent run may have finished first.
    mv -T "$tmp/root" "$image" || [ -d "$image" ]
fi
echo "$image"
