#!/bin/busybox sh
# The guest's first process. Serves a shell on the control port, either itself or as a unit of a Debian root.
# shellcheck shell=dash
set -e
/bin/busybox mkdir -p /proc /sys /run /tmp /sysroot
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
modprobe -a virtio_pci virtio_blk virtio_console
until grep -qs control /sys/class/virtio-ports/*/name; do sleep 0.05; done
serve="exec <>$(echo /dev/vport*) >&0; echo guest-ready; exec sh"

if ! grep -qw root=/dev/vda /proc/cmdline; then
    ip link set lo up
    export PATH=/usr/local/bin:/bin
    # Not `exec`: this shell reaps orphans while it waits.
    sh -c "$serve"
    poweroff -f
fi

mount -t ext4 /dev/vda /sysroot
units=/sysroot/etc/systemd/system
mkdir -p $units/multi-user.target.wants
printf '[Service]\nEnvironment=HOME=/root\nOOMPolicy=continue\nExecStart=/bin/sh -c "%s"\n' "$serve" >$units/control.service
ln -sf ../control.service $units/multi-user.target.wants/
mount --move /dev /sysroot/dev
umount /proc /sys
exec switch_root /sysroot /sbin/init
