#!/usr/bin/env bash
# One machine of the cluster in lib.sh, as the first process of its own process, mount and network namespaces. Its containers, images and
# changes to /etc stay in DIR, and are there when it starts again. In place of systemd, it restarts the services that end.
#
#   machine.sh NAME DIR ADDRESS PROGRAMS SETTINGS CGROUP
set -euo pipefail
shopt -s nullglob
name=$1 dir=$2 address=$3 programs=$4 settings=$5 cgroup=${6:-}
export PATH=$programs:$PATH

# supervise NAME COMMAND…
supervise() {
    while :; do "${@:2}" || true; sleep 1; done >>"$dir/$1.log" 2>&1 &
}

# With the files of kubeadm, as its unit starts it.
kubeadm_kubelet() {
    until [ -e /var/lib/kubelet/config.yaml ] && compgen -G '/etc/kubernetes/*kubelet.conf'; do sleep 0.3; done
    source /var/lib/kubelet/kubeadm-flags.env
    # shellcheck disable=SC2086
    kubelet --bootstrap-kubeconfig /etc/kubernetes/bootstrap-kubelet.conf --kubeconfig /etc/kubernetes/kubelet.conf \
        --config /var/lib/kubelet/config.yaml --config-dir "$settings/kubelet.d" $KUBELET_KUBEADM_ARGS
}

# As the package's unit starts it.
member() (
    set -a
    source /etc/default/almadia
    exec setpriv --reuid almadia --regid almadia --clear-groups almadia server
)

# Pacemaker reboots a node through SysRq when it panics, and Corosync can use a watchdog, real-time scheduling and the root cgroup. All of
# these would affect the host.
start_pacemaker() {
    local file
    for file in /proc/sysrq-trigger /proc/sys/kernel/sysrq /dev/watchdog*; do
        if [ -e "$file" ]; then mount --bind /dev/null "$file"; fi
    done
    # The names of their shared memory files contain process IDs, which repeat between machines.
    mount -t tmpfs tmpfs /dev/shm
    # The controller manager's pod mounts this directory, and the kubelet cannot create it in the read-only overlay.
    mkdir -p "$dir/usr/libexec/kubernetes/kubelet-plugins/volume/exec"
    mount -t overlay overlay -o "lowerdir=$dir/usr:/usr" /usr
    install -d -o hacluster -g haclient /var/lib/pacemaker/{,cib,cores,pengine} /var/log/pacemaker
    mkdir -p /var/lib/corosync /run/resource-agents
    cat /etc/corosync/corosync.conf - >/run/corosync.conf <<CONFIG
system {
    sched_rr: no
    priority: max
    move_to_root_cgroup: no
    allow_knet_handle_fallback: yes
}
resources {
    watchdog_device: off
}
logging {
    to_stderr: yes
    timestamp: hires
}
CONFIG
    supervise corosync setpriv --bounding-set -sys_boot corosync -f -c /run/corosync.conf
    until corosync-cmapctl -g totem.cluster_name >/dev/null 2>&1; do sleep 0.2; done
    supervise pacemaker setpriv --bounding-set -sys_boot pacemakerd
    supervise exporter ha_cluster_exporter
}

# Control groups of its own: a kubelet spends 3 s on each group of a container that it does not know.
hierarchies=$(findmnt --raw --noheadings --types cgroup,cgroup2 --output TARGET,FSTYPE,FS-OPTIONS)
if [ -n "$cgroup" ]; then
    while read -r place type _; do
        mkdir "$place/$cgroup"
        if [ "$type" = cgroup ] && [ -e "$place/cpuset.cpus" ]; then cp "$place"/cpuset.{cpus,mems} "$place/$cgroup/"; fi
        echo $$ >"$place/$cgroup/cgroup.procs"
    done <<<"$hierarchies"
    exec unshare --cgroup "$0" "${@:1:5}"
fi
while read -r place type options; do
    umount "$place"
    mount -t "$type" -o "$options" "$type" "$place"
    # In version 2 only leaves may have processes.
    if [ "$type" = cgroup2 ]; then mkdir "$place/services" && echo $$ >"$place/services/cgroup.procs"; fi
done <<<"$hierarchies"

hostname "$name"
mkdir -p "$dir"/{etc,overlay,log,lib/kubelet}
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$dir/etc,workdir=$dir/overlay" /etc
# The kubelet looks its name up, and would wait 10 s for a name server that cannot be reached from here.
rm -f /etc/{hosts,resolv.conf}
printf '127.0.0.1 localhost\n%s %s\n' "$address" "$name" >/etc/hosts
cp "$settings/resolv.conf" /etc/
mount --bind "$dir/lib" /var/lib
mount --bind "$dir/log" /var/log
mount -t tmpfs tmpfs /run
# What containers mount may see what is mounted later.
mount --make-rshared /
sysctl -qw net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
ip link set lo up

if [ -e "$dir/etc/default/almadia" ]; then
    id almadia || useradd --system --create-home --home-dir /var/lib/almadia almadia
    supervise almadia member
fi
if [ -e "$dir/etc/corosync/authkey" ]; then
    start_pacemaker
elif [ -e "$dir/etc/haproxy" ]; then
    supervise haproxy haproxy -db -f /etc/haproxy/haproxy.cfg
    supervise keepalived keepalived --dont-fork --log-console --no-syslog
else
    # Its pod would be privileged.
    supervise kube-proxy kube-proxy --kubeconfig "$settings/admin.conf" --hostname-override "$name" --proxy-mode iptables \
        --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
fi
# A machine of failover.sh runs no Kubernetes.
if [ ! -e "$dir/containerd.toml" ]; then
    touch /run/booted
    wait
fi
supervise containerd containerd --config "$dir/containerd.toml"
until ctr version >/dev/null 2>&1; do sleep 0.2; done
for image in "$settings"/*.tar "$dir"/*.tar; do
    [ -e "$dir/lib/$(basename "$image").there" ] && continue
    ctr --namespace k8s.io images import "$image" >/dev/null
    touch "$dir/lib/$(basename "$image").there"
done
if [ -e "$settings/kubelet.yaml" ]; then
    supervise kubelet kubelet --kubeconfig "$settings/admin.conf" --config "$settings/kubelet.yaml" --config-dir "$settings/kubelet.d" \
        --hostname-override "$name" --node-ip "$address" --node-labels "topology.kubernetes.io/zone=zone-$((${name##*-} % 3))"
else
    supervise kubelet kubeadm_kubelet
fi
touch /run/booted
wait
