#!/usr/bin/env bash
# Starts members by the command lines, environments and files that people and installers have for etcd, in containers of the image
# `etcd`: nothing but the image differs. Each must say that it is ready, answer etcdctl and keep what was written over a restart. Exit
# code 0: all do; 3: no Docker engine can be had.
#
#   ALMADIA=FILE    the program (default: target/debug/almadia)
#   ROWS="a b"      only these
set -euo pipefail
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
chmod 755 "$work"
source scripts/containers/lib.sh
source scripts/lib/debian.sh
name_run "in-place-of-etcd-$$"
trap clean_up EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

rows=(docker_run docker_run_one_dash compose kubeadm k3s kubespray debian)

# member NAME [docker's flags…] -- WORD…: a container with this command. Ports are not published: whoever asks is in the container.
member() {
    local name=$run-$1 flags=()
    shift
    while [ "$1" != -- ]; do flags+=("$1"); shift; done
    shift
    docker run --detach --name "$name" --label "$run" "${flags[@]}" "$run/etcd:test" "$@" >/dev/null
}

# On its machine's network, and by its files where it has some.
etcdctl() {
    local name=$1
    shift
    docker exec "${client_environment[@]}" "$run-$name" etcdctl "$@"
}

# What test containers and scripts wait for.
says_ready() { docker logs "$run-$1" 2>&1 | grep -q "ready to serve client requests"; }

# serves NAME: it is ready, healthy, and has what was written also after a restart.
serves() {
    wait_for 20 "$1 says that it is ready" says_ready "$1"
    wait_for 20 "$1 is healthy" etcdctl "$1" endpoint health
    etcdctl "$1" put color red >/dev/null
    docker restart --time 10 "$run-$1" >/dev/null
    must_have "$1" color red
}

# must_have NAME KEY VALUE: the first read that succeeds must return the acknowledged write.
must_have() {
    wait_for 30 "$1 serves reads" read_value "$1" "$2"
    [ "$value" = "$3" ] || fail "an acknowledged write is lost: $2 is \"$value\" on $1"
}
read_value() { value=$(etcdctl "$1" get "$2" --print-value-only); }

# machine NAME: a host for containers, as the kubelet and people with `--network host` have it; sets `address`.
machine() {
    docker run --detach --name "$run-$1" --hostname "$1" --label "$run" --network "$run" --stop-signal SIGKILL "$run/base:test" sleep 36000 >/dev/null
    address=$(docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "$run-$1")
}

# certificates ADDRESS: one authority for all machines, and files for this one.
certificates() {
    local pki=$work/certificates/$1 file
    mkdir -p "$work/certificates/authority" "$pki"
    [ -e "$work/certificates/authority/ca.crt" ] || "$almadia" cert ca --dir "$work/certificates/authority" >/dev/null
    cp "$work/certificates/authority"/ca.* "$pki/"
    # Servers show the same file when they dial peers.
    for file in server peer; do "$almadia" cert peer --dir "$pki" --file "$file" --host "$1,localhost,127.0.0.1" >/dev/null; done
    "$almadia" cert client --dir "$pki" --name root --file client >/dev/null
    rm "$pki/ca.key"
    client_environment=(--env ETCDCTL_CACERT=/pki/ca.crt --env ETCDCTL_CERT=/pki/client.crt --env ETCDCTL_KEY=/pki/client.key --env "ETCDCTL_ENDPOINTS=https://127.0.0.1:2379")
}

# The line in the notes of each release of etcd.
row_docker_run() {
    member release --volume "$run-release:/etcd-data" -- /usr/local/bin/etcd --name s1 --data-dir /etcd-data \
        --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://0.0.0.0:2379 --listen-peer-urls http://0.0.0.0:2380 \
        --initial-advertise-peer-urls http://0.0.0.0:2380 --initial-cluster s1=http://0.0.0.0:2380 --initial-cluster-token tkn \
        --initial-cluster-state new --log-level info --logger zap --log-outputs stderr
    serves release
}

# The older form with one dash, without a name and a directory.
row_docker_run_one_dash() {
    member dash -- /usr/local/bin/etcd -advertise-client-urls http://0.0.0.0:2379 -listen-client-urls http://0.0.0.0:2379 \
        -initial-advertise-peer-urls http://0.0.0.0:2380 -listen-peer-urls http://0.0.0.0:2380 -initial-cluster default=http://0.0.0.0:2380
    serves dash
}

# Milvus' compose file, the one that is copied most. Its health check is `etcdctl endpoint health`.
row_compose() {
    member compose --env ETCD_AUTO_COMPACTION_MODE=revision --env ETCD_AUTO_COMPACTION_RETENTION=1000 --env ETCD_QUOTA_BACKEND_BYTES=4294967296 \
        --env ETCD_SNAPSHOT_COUNT=50000 --volume "$run-compose:/etcd" \
        -- etcd -advertise-client-urls=http://127.0.0.1:2379 -listen-client-urls http://0.0.0.0:2379 --data-dir /etcd
    serves compose
}

# The static pod that `kubeadm init` writes for Kubernetes 1.34 and later.
row_kubeadm() {
    local address client_environment
    machine master
    certificates "$address"
    member kubeadm --network "container:$run-master" --volume "$work/certificates/$address:/pki:ro" --volume "$work/certificates/$address:/etc/kubernetes/pki/etcd:ro" \
        --volume "$run-kubeadm:/var/lib/etcd" -- etcd "--advertise-client-urls=https://$address:2379" --cert-file=/etc/kubernetes/pki/etcd/server.crt \
        --client-cert-auth=true --data-dir=/var/lib/etcd --feature-gates=InitialCorruptCheck=true "--initial-advertise-peer-urls=https://$address:2380" \
        "--initial-cluster=master=https://$address:2380" --key-file=/etc/kubernetes/pki/etcd/server.key \
        "--listen-client-urls=https://127.0.0.1:2379,https://$address:2379" --listen-metrics-urls=http://127.0.0.1:2381 \
        "--listen-peer-urls=https://$address:2380" --name=master --peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt --peer-client-cert-auth=true \
        --peer-key-file=/etc/kubernetes/pki/etcd/peer.key --peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt --snapshot-count=10000 \
        --trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt --watch-progress-notify-interval=5s
    serves kubeadm
    for probe in livez readyz health; do
        docker exec "$run-master" wget -q -O /dev/null "http://127.0.0.1:2381/$probe" || fail "kubeadm's probe of /$probe"
    done
}

# The file that k3s writes for the etcd in it; RKE2 starts etcd's image with it.
row_k3s() {
    local address client_environment file=$work/k3s.yaml
    machine k3s-server
    certificates "$address"
    cat >"$file" <<YAML
advertise-client-urls: https://$address:2379
client-transport-security:
  cert-file: /pki/server.crt
  client-cert-auth: true
  key-file: /pki/server.key
  trusted-ca-file: /pki/ca.crt
data-dir: /var/lib/rancher/k3s/server/db/etcd
election-timeout: 5000
experimental-initial-corrupt-check: true
experimental-watch-progress-notify-interval: 5000000000
heartbeat-interval: 500
initial-advertise-peer-urls: https://$address:2380
initial-cluster: k3s-server-1a2b3c4d=https://$address:2380
initial-cluster-state: new
listen-client-http-urls: https://127.0.0.1:2382
listen-client-urls: https://127.0.0.1:2379,https://$address:2379
listen-metrics-urls: http://127.0.0.1:2381
listen-peer-urls: https://127.0.0.1:2380,https://$address:2380
log-outputs:
- stderr
logger: zap
name: k3s-server-1a2b3c4d
peer-transport-security:
  cert-file: /pki/peer.crt
  client-cert-auth: true
  key-file: /pki/peer.key
  trusted-ca-file: /pki/ca.crt
snapshot-count: 10000
socket-options: {}
YAML
    member k3s --network "container:$run-k3s-server" --volume "$work/certificates/$address:/pki:ro" --volume "$file:/config:ro" \
        --volume "$run-k3s:/var/lib/rancher/k3s/server/db/etcd" -- etcd --config-file=/config
    serves k3s
}

# kubespray's environment file on three machines, which it starts in turn.
row_kubespray() {
    local number address addresses=() list="" client_environment
    for number in 1 2 3; do
        machine "node$number"
        addresses+=("$address")
        list+="${list:+,}etcd$number=https://$address:2380"
    done
    for number in 1 2 3; do
        address=${addresses[number - 1]}
        certificates "$address"
        cat >"$work/etcd.env" <<ENVIRONMENT
ETCD_DATA_DIR=/var/lib/etcd
ETCD_ADVERTISE_CLIENT_URLS=https://$address:2379
ETCD_INITIAL_ADVERTISE_PEER_URLS=https://$address:2380
ETCD_INITIAL_CLUSTER_STATE=new
ETCD_METRICS=basic
ETCD_LISTEN_CLIENT_URLS=https://$address:2379,https://127.0.0.1:2379
ETCD_ELECTION_TIMEOUT=5000
ETCD_HEARTBEAT_INTERVAL=250
ETCD_INITIAL_CLUSTER_TOKEN=k8s_etcd
ETCD_LISTEN_PEER_URLS=https://$address:2380
ETCD_NAME=etcd$number
ETCD_PROXY=off
ETCD_INITIAL_CLUSTER=$list
ETCD_AUTO_COMPACTION_RETENTION=8
ETCD_SNAPSHOT_COUNT=100000
ETCD_TRUSTED_CA_FILE=/pki/ca.crt
ETCD_CERT_FILE=/pki/server.crt
ETCD_KEY_FILE=/pki/server.key
ETCD_CLIENT_CERT_AUTH=true
ETCD_PEER_TRUSTED_CA_FILE=/pki/ca.crt
ETCD_PEER_CERT_FILE=/pki/peer.crt
ETCD_PEER_KEY_FILE=/pki/peer.key
ETCD_PEER_CLIENT_CERT_AUTH=True
ENVIRONMENT
        member "etcd$number" --network "container:$run-node$number" --volume "$work/certificates/$address:/pki:ro" --volume "$run-etcd$number:/var/lib/etcd" \
            --env-file "$work/etcd.env" -- /usr/local/bin/etcd
        # The first waits for a majority; with two they serve, before the third is there.
        if [ "$number" = 2 ]; then wait_for 30 "two of three write" etcdctl etcd1 put third "not there yet"; fi
    done
    must_have etcd3 third "not there yet"
    serves etcd3
}

# Debian's unit: its environment, its user, its kind of notice.
row_debian() {
    local tmp=$work/debian unit words
    mkdir -p "$tmp" "$work/notify"
    chmod 777 "$work/notify"
    open_archive "${DEBIAN_SUITE:-sid}" etcd-server || { say "SKIPPED debian: no archive has its package"; return 0; }
    unpack etcd-server
    unit=$(find "$tmp/root" -name etcd.service -path '*systemd*' | head -n 1)
    python3 - "$unit" "$tmp/root/etc/default/etcd" >"$work/unit" <<'PYTHON'
import os, re, shlex, sys
lines = open(sys.argv[1]).read().splitlines()
settings = [line.split("=", 1) for line in lines if re.match(r"[A-Za-z]+=", line)]
variables = [value.replace("%H", "debian").strip('"').split("=", 1) for name, value in settings if name == "Environment"]
if os.path.exists(sys.argv[2]):
    variables += [line.split("=", 1) for line in open(sys.argv[2]).read().splitlines() if re.match(r"[A-Z_]+=", line)]
variables = {name: value.strip('"') for name, value in variables}
assert dict(settings)["Type"] == "notify"
for name, value in variables.items():
    print("--env", f"{name}={value}", sep="\n")
print("--")
for word in shlex.split(dict(settings)["ExecStart"]):
    if word.startswith("$"):
        print(*variables.get(word.strip("${}"), "").split(), sep="\n", end="")
    else:
        print(word)
PYTHON
    mapfile -t words <"$work/unit"
    # systemd's side of the notice.
    python3 - "$work/notify/socket" >"$work/notified" <<'PYTHON' &
import os, socket, sys
manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
manager.bind(sys.argv[1])
os.chmod(sys.argv[1], 0o777)
manager.settimeout(60)
print(manager.recv(100).decode(), flush=True)
PYTHON
    wait_for 5 "a socket for the notice" test -S "$work/notify/socket"
    member debian --volume "$(realpath "$almadia"):/usr/bin/etcd:ro" --volume "$work/notify:/notify" --env NOTIFY_SOCKET=/notify/socket \
        --tmpfs /var/lib/etcd:uid=999,gid=999 --user 999:999 "${words[@]}"
    wait_for 30 "systemd is told" grep -q READY=1 "$work/notified"
    wait_for 20 "Debian's is healthy" etcdctl debian endpoint health
}

begin

if [ -n "${ROWS:-}" ]; then read -r -a rows <<<"$ROWS"; fi
client_environment=()
for row in "${rows[@]}"; do
    begin=$SECONDS
    "row_$row"
    say "OK $row ($((SECONDS - begin)) s)"
done
echo "in place of etcd: ${#rows[@]} ways to start it hold"
