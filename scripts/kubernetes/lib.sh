# A real Kubernetes on this machine, without containers that are privileged: its programs are built from their released sources, each
# machine of it is a set of namespaces (machine.sh), and its store is three members of Almadia. Sourced, never run; needs root, a
# directory in `work`, and the program in `almadia`. Nothing of it touches this machine's own network.
# shellcheck shell=bash

source scripts/lib/tools.sh
source scripts/lib/debian.sh
source scripts/lib/engine.sh
source scripts/lib/images.sh
source scripts/kubernetes/failure-logs.sh

kubernetes_version=${KUBERNETES_RELEASE:-$(sed -n 's#^\tk8s.io/kubernetes v##p' scripts/kubernetes/programs/go.mod)}
lab=alk-${work##*.}
control=10.88.0.1
settings=$work/settings
programs=$work/programs
cni=$tools_cache/containerd/cni
machines=0
tag=$(sed -n 's/^appVersion: //p' deploy/chart/Chart.yaml | tr -d '"')
client_image=localhost/almadia/client:$tag

fail() { echo "kubernetes: FAILED: $*" >&2; exit 1; }
say() { printf '%4d s  %s\n' "$SECONDS" "$*"; }

# wait_for SECONDS WHAT COMMAND…: until the command succeeds.
wait_for() {
    local deadline=$((SECONDS + $1)) what=$2
    shift 2
    until "$@" >"$work/waited" 2>&1; do
        [ $SECONDS -lt $deadline ] || { tail -n 5 "$work/waited" >&2; echo "kubernetes: RETRYABLE: $what: not in time" >&2; exit 75; }
        sleep 0.3
    done
}

# In the network of the control plane, from which every machine and pod can be reached.
in_control() { nsenter --net="/run/netns/$lab" "$@"; }
kubectl() { in_control "$programs/kubectl" --kubeconfig "$settings/admin.conf" "$@"; }

helm() { in_control "$helm" --kubeconfig "$settings/admin.conf" "$@"; }

# write_kubectl: $work/bin/kubectl, for other scripts and for people.
write_kubectl() {
    mkdir -p "$work/bin"
    printf '#!/bin/sh\nexec nsenter --net=%s %s --kubeconfig %s "$@"\n' "/run/netns/$lab" "$programs/kubectl" "$settings/admin.conf" >"$work/bin/kubectl"
    chmod +x "$work/bin/kubectl"
}

# start NAME PROGRAM ARGUMENTS…: in the control plane's network, to the end of the run; its output goes to NAME.log.
start() {
    local name=$1
    shift
    # Not by in_control: the id must be the program's own, not that of a shell around it.
    nsenter --net="/run/netns/$lab" "$@" >>"$work/$name.log" 2>&1 &
    echo $! >"$work/$name.pid"
}

# stop NAME…: kills what `start` has started.
stop() {
    local name
    for name in "$@"; do
        { kill -9 "$(cat "$work/$name.pid")" && wait "$(cat "$work/$name.pid")"; } 2>/dev/null || true
        rm "$work/$name.pid"
    done
}

# Sets `programs` up with all of Kubernetes', and with a containerd that it takes.
find_programs() {
    need_packages runc=runc iptables=iptables ip=iproute2 conntrack=conntrack openssl=openssl gcc=gcc curl=curl jq=jq pgrep=procps
    if [ -n "${KUBERNETES_RELEASE:-}" ]; then link_release "$KUBERNETES_RELEASE" "$programs"; else build_programs; fi
    find_containerd
}

# link_release VERSION DIRECTORY: links conda-forge's binaries of a Kubernetes release, and CoreDNS, into the directory.
link_release() {
    local server kubectl coredns
    server=$(conda_program kubeadm "kubernetes-server=$1") || exit
    kubectl=$(conda_program kubectl "kubernetes-client=$1") || exit
    coredns=$(conda_program coredns coredns=1.8.4) || exit
    mkdir -p "$2"
    ln -sf "${server%/*}"/{kube-apiserver,kube-controller-manager,kube-proxy,kube-scheduler,kubeadm,kubelet} "$kubectl" "$coredns" "$2/"
}

build_programs() {
    local built name flags
    built=$tools_cache/kubernetes-$kubernetes_version-$(cat scripts/kubernetes/programs/{main.go,go.sum} | sha256sum | cut -c1-8)
    if [ ! -x "$built/kubernetes" ]; then
        command -v go >/dev/null || unavailable "Kubernetes $kubernetes_version needs Go to be built, and there is none"
        say "building Kubernetes $kubernetes_version (ten minutes, once)"
        mkdir -p "$built"
        flags="-s -w"
        for name in "gitVersion=v$kubernetes_version" "gitMajor=${kubernetes_version%%.*}" "gitMinor=$(cut -d. -f2 <<<"$kubernetes_version")"; do
            flags+=" -X k8s.io/component-base/version.$name"
        done
        (cd scripts/kubernetes/programs && go build -mod=readonly -ldflags "$flags" -o "$built/kubernetes" .) >"$work/build.log" 2>&1 ||
            { tail -n 5 "$work/build.log" >&2; unavailable "Kubernetes $kubernetes_version cannot be built"; }
    fi
    mkdir -p "$programs"
    for name in coredns kube-apiserver kube-controller-manager kube-proxy kube-scheduler kubeadm kubectl kubelet; do
        ln -s "$built/kubernetes" "$programs/$name"
    done
}

# Debian's stable containerd is too old for this Kubernetes; that of its newest suite runs here all the same.
find_containerd() {
    local there=$tools_cache/containerd tmp=$work/debian
    if [ ! -x "$there/bin/containerd" ]; then
        open_archive sid containerd || unavailable "Debian's newest containerd cannot be had"
        unpack containerd containernetworking-plugins
        mkdir -p "$there/bin"
        cp -r "$tmp/root/usr/lib/cni" "$there/"
        cp "$tmp"/root/usr/bin/{containerd-shim-runc-v2,ctr,containerd} "$there/bin/"
    fi
    "$there/bin/containerd" --version >/dev/null 2>&1 || unavailable "Debian's newest containerd does not run here"
    ln -s "$there"/bin/* "$programs/"
}

# define_resources GROUP_PLURAL…: installs custom resource definitions, made from the Go types of their operators.
define_resources() {
    local name
    if [ ! -d "$work/definitions" ]; then
        (cd scripts/kubernetes/definitions &&
            go tool controller-gen crd "paths=$(go list -f '{{join .Imports ";"}}')" "output:dir=$work/definitions") >"$work/build.log" 2>&1 ||
            { tail -n 5 "$work/build.log" >&2; unavailable "controller-gen cannot be built"; }
    fi
    for name in "$@"; do kubectl apply --server-side -f "$work/definitions/$name.yaml" >/dev/null; done
}

# certificate NAME SUBJECT NAMES: signed by the cluster's authority.
certificate() {
    openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout "$settings/$1.key" -subj "$2" -out "$settings/$1.csr" 2>/dev/null
    openssl x509 -req -in "$settings/$1.csr" -CA "$settings/ca.crt" -CAkey "$settings/ca.key" -days 30 -out "$settings/$1.crt" \
        -extfile <(echo "extendedKeyUsage=serverAuth,clientAuth${3:+
subjectAltName=$3}") 2>/dev/null
}

write_settings() {
    mkdir -p "$settings"
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout "$settings/ca.key" -subj /CN=lab -days 30 -out "$settings/ca.crt" 2>/dev/null
    certificate apiserver /CN=kube-apiserver "IP:$control,IP:127.0.0.1,IP:10.88.200.1,DNS:kubernetes.default.svc"
    certificate admin /O=system:masters/CN=admin ""
    openssl genrsa -out "$settings/accounts.key" 2048 2>/dev/null
    cat >"$settings/admin.conf" <<YAML
apiVersion: v1
kind: Config
current-context: lab
clusters: [{ name: lab, cluster: { server: "https://$control:6443", certificate-authority: $settings/ca.crt } }]
users: [{ name: admin, user: { client-certificate: $settings/admin.crt, client-key: $settings/admin.key } }]
contexts: [{ name: lab, context: { cluster: lab, user: admin } }]
YAML
    write_kubelet_settings
    cat >"$settings/kubelet.yaml" <<YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { anonymous: { enabled: false }, webhook: { enabled: false }, x509: { clientCAFile: $settings/ca.crt } }
authorization: { mode: AlwaysAllow }
clusterDNS: [$control]
clusterDomain: cluster.local
YAML
    printf '.:53 {\n    errors\n    kubernetes cluster.local {\n        kubeconfig %s\n        ttl 1\n    }\n}\n' "$settings/admin.conf" >"$settings/Corefile"
}

# The machines share this one's kernel, memory and disk, so their kubelets must not ration them.
write_kubelet_settings() {
    mkdir -p "$settings/kubelet.d"
    echo "nameserver $control" >"$settings/resolv.conf"
    cat >"$settings/kubelet.d/shared-machine.conf" <<YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs
cgroupsPerQOS: false
enforceNodeAllocatable: [none]
failCgroupV1: false
failSwapOn: false
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
resolvConf: $settings/resolv.conf
evictionHard: { memory.available: 1Mi, nodefs.available: 0%, imagefs.available: 0%, nodefs.inodesFree: 0% }
imageGCHighThresholdPercent: 100
YAML
}

# The images of the product, and the empty container that holds a pod's namespaces. The engine keeps running.
make_images() {
    need_engine
    build_images_here "$almadia" localhost/almadia "$tag"
    mkdir -p "$work/pause"
    echo '#include <unistd.h>
int main(void) { for (;;) pause(); }' | gcc -static -O1 -x c - -o "$work/pause/pause"
    printf 'FROM scratch\nADD pause /pause\nENTRYPOINT ["/pause"]\n' >"$work/pause/Dockerfile"
    DOCKER_BUILDKIT=0 docker build --quiet -t localhost/pause:1 "$work/pause" >/dev/null 2>&1
    docker save -o "$settings/images.tar" localhost/pause:1 "localhost/almadia/server:$tag" "$client_image"
}

# store_cluster COMMAND [ARGUMENT…]: a command of scripts/lib/launch.py, for the control plane's store.
store_cluster() { in_control scripts/lib/launch.py "$1" "$work/store-cluster" "${@:2}"; }

start_store() {
    store_cluster up --owner $$ --binary "$almadia" --prefix store- --directory "$work" >/dev/null
    store=$(store_cluster get endpoints)
}

# start_api_server URLS: on this store.
start_api_server() {
    start kube-apiserver "$programs/kube-apiserver" --etcd-servers "$1" --advertise-address "$control" --secure-port 6443 \
        --tls-cert-file "$settings/apiserver.crt" --tls-private-key-file "$settings/apiserver.key" --client-ca-file "$settings/ca.crt" \
        --kubelet-client-certificate "$settings/admin.crt" --kubelet-client-key "$settings/admin.key" --kubelet-preferred-address-types InternalIP \
        --service-account-issuer https://kubernetes.default.svc --service-account-key-file "$settings/accounts.key" --service-account-signing-key-file "$settings/accounts.key" \
        --service-cluster-ip-range 10.88.200.0/24 --authorization-mode RBAC --allow-privileged=false --etcd-compaction-interval 1m
    wait_for 90 "the API server" kubectl get --raw /readyz
}

make_network() {
    ip netns add "$lab"
    in_control ip link set lo up
    # Else the bridge takes the address of one of its ports, and changes it when a machine stops.
    in_control ip link add bridge address 02:00:00:00:01:00 type bridge
    in_control ip address add "$control/24" dev bridge
    in_control ip link set bridge up
}

start_control_plane() {
    make_network
    start_store
    start_api_server "$store"
    start_controllers
}

# start_controllers [FLAG…]: the clients of the API server, with these flags for the controller manager.
start_controllers() {
    start kube-controller-manager "$programs/kube-controller-manager" --kubeconfig "$settings/admin.conf" --root-ca-file "$settings/ca.crt" \
        --service-account-private-key-file "$settings/accounts.key" --leader-elect=false --bind-address 127.0.0.1 "$@"
    start kube-scheduler "$programs/kube-scheduler" --kubeconfig "$settings/admin.conf" --leader-elect=false --bind-address 127.0.0.1
    start coredns "$programs/coredns" -conf "$settings/Corefile"
}

# restart_controllers [FLAG…]: this also ends the backoff in which their caches are stale after an API server restart.
restart_controllers() {
    stop kube-controller-manager kube-scheduler coredns
    start_controllers "$@"
}

# add_machines COUNT
add_machines() {
    local number
    machines=$1
    for ((number = 1; number <= machines; number++)); do
        write_machine "$number"
        start_machine "machine-$number"
    done
    wait_for 120 "all machines" all_ready
}
all_ready() { [ "$(kubectl get nodes --no-headers | grep -cw Ready)" = "$machines" ]; }

write_machine() {
    local dir=$work/machine-$1
    mkdir -p "$dir/cni"
    cat >"$dir/cni/pods.conflist" <<JSON
{ "cniVersion": "1.0.0", "name": "pods", "plugins": [ {
    "type": "bridge", "bridge": "pods", "isGateway": true, "hairpinMode": true,
    "ipam": { "type": "host-local", "ranges": [[{ "subnet": "10.88.$((100 + $1)).0/24" }]], "routes": [{ "dst": "0.0.0.0/0" }] }
} ] }
JSON
    cat >"$dir/containerd.toml" <<TOML
version = 3
[plugins.'io.containerd.cri.v1.images'.pinned_images]
sandbox = 'localhost/pause:1'
[plugins.'io.containerd.cri.v1.runtime']
restrict_oom_score_adj = true
[plugins.'io.containerd.cri.v1.runtime'.cni]
bin_dir = '$cni'
conf_dir = '$dir/cni'
TOML
}

# connect_machine NUMBER: a new network namespace, with routes to the pods of the others.
connect_machine() {
    local number=$1 other
    ip netns add "$lab-$number"
    ip -n "$lab" link add "m$number" type veth peer name eth0 address "02:00:00:00:00:0$number" netns "$lab-$number"
    ip -n "$lab" link set "m$number" master bridge up
    ip -n "$lab" route replace "10.88.$((100 + number)).0/24" via "10.88.0.$((10 + number))"
    ip -n "$lab-$number" address add "10.88.0.$((10 + number))/24" dev eth0
    ip -n "$lab-$number" link set eth0 up
    ip -n "$lab-$number" route add default via "$control"
    for ((other = 1; other <= machines; other++)); do
        if [ "$other" != "$number" ]; then ip -n "$lab-$number" route add "10.88.$((100 + other)).0/24" via "10.88.0.$((10 + other))"; fi
    done
}

# start_machine NAME
start_machine() {
    local number=${1##*-}
    connect_machine "$number"
    setsid nsenter --net="/run/netns/$lab-$number" unshare --mount --uts --ipc --pid --fork --kill-child --mount-proc \
        scripts/kubernetes/machine.sh "$1" "$work/$1" "10.88.0.$((10 + number))" "$programs" "$settings" "$lab-$number" >>"$work/$1.log" 2>&1 &
    echo $! >"$work/$1.pid"
    disown
}

# first_process NAME: of a machine.
first_process() { pgrep --parent "$(cat "$work/$1.pid")"; }

# stop_machine NAME: as if its plug were pulled. The link goes first, or the kernel would close the machine's connections in order.
stop_machine() {
    local first
    first=$(first_process "$1")
    ip -n "$lab" link delete "m${1##*-}"
    kill -9 "$first"
    tail --pid "$first" --sleep-interval 0.1 -f /dev/null
    rm "$work/$1.pid"
    ip netns delete "$lab-${1##*-}"
    find /sys/fs/cgroup -depth -type d -path "*/$lab-${1##*-}*" -delete 2>/dev/null || true
}

clean_up() {
    local code=$? file number
    trap - EXIT INT TERM
    set +e
    print_failure_logs "$code" "$work"
    stop_engine
    for file in "$work"/machine-*.pid; do stop_machine "$(basename "$file" .pid)"; done 2>/dev/null
    for file in "$work"/*.pid; do kill -9 "$(cat "$file")"; done 2>/dev/null
    [ ! -d "$work/store-cluster" ] || store_cluster down
    { wait; } 2>/dev/null
    for number in "" $(seq -f -%g "$machines"); do ip netns delete "$lab$number" 2>/dev/null; done
    if [ "${KEEP:-0}" = 1 ]; then echo "kept $work"; else rm -rf "$work"; fi
    exit "$code"
}
