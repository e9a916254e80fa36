#!/usr/bin/env bash
# Adds the files of deploy/debian to a tree that contains usr/bin/almadia, and builds the Debian package from it.
#
#   make-deb.sh ROOT VERSION ARCHITECTURE OUT [DPKG-DEB-OPTION...]
set -euo pipefail
root=$(realpath "$1") version=$2 architecture=$3 out=$(realpath "$4")
cd "$(dirname "$0")/../.."
umask 022

install -D -m 644 -t "$root/usr/lib/systemd/system" deploy/debian/almadia.service
install -D -m 644 deploy/debian/default "$root/etc/default/almadia"
install -D -t "$root/DEBIAN" deploy/debian/{postinst,prerm}
echo /etc/default/almadia >"$root/DEBIAN/conffiles"
printf 'Version: %s\nArchitecture: %s\nInstalled-Size: %s\n' "${version/-/\~}" "$architecture" "$(du -sk "$root" | cut -f1)" |
    cat deploy/debian/control - >"$root/DEBIAN/control"
dpkg-deb --root-owner-group "${@:5}" --build "$root" "$out" >/dev/null
