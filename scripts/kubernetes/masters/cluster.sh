# Builds the cluster of masters.sh from generated files: machines 1 to 3 are masters, 4 and 5 workers. Sourced, never run.
# shellcheck shell=bash

machines=5
masters=(machine-1 machine-2 machine-3)
workers=(machine-4 machine-5)
virtual_ip=10.88.0.100
pod_url=http://10.88.0.14:30080/
store_image=localhost/almadia/etcd:$tag

# on MACHINE COMMAND…
on() {
    local first
    first=$(first_process "$1") && nsenter --target "$first" --mount --uts --ipc --net --pid env -i PATH="$programs:/usr/sbin:/usr/bin" HOME=/run "${@:2}"
}

# The checks of the machine fail in namespaces, and the add-ons need privileges and images.
kubeadm() {
    case "$1 $2" in
        "init --"* | "upgrade "*) command kubeadm "$@" --ignore-preflight-errors all --skip-phases addon ;;
        "join phase" | "version "*) command kubeadm "$@" ;;
        *) command kubeadm "$@" --ignore-preflight-errors all ;;
    esac
}

# shell MACHINE TEXT: in root's shell there.
shell() { on "$1" timeout 900 bash -ec "$(declare -f kubeadm); [ ! -e /etc/kubernetes/master.env ] || . /etc/kubernetes/master.env; $2"; }

# step MACHINE NAME [FIRST]: the commands that the manual has under this name, after the command FIRST.
step() {
    local commands
    commands=$(manual_step docs/control-plane.md "$2")
    shell "$1" "${3:-:}; $commands" >>"$work/$1/steps.log" 2>&1 || { tail -n 15 "$work/$1/steps.log" >&2; fail "step $2 on $1"; }
}

# import_program_image NAME FILE…: an image with these programs and their libraries. Links to the same file share one copy.
import_program_image() {
    local file real root=$work/image
    mkdir -p "$root/usr/local/bin"
    for file in "${@:2}"; do
        real=$(realpath "$file")
        install -D "$real" "$root/opt/${real##*/}"
        ln -s "/opt/${real##*/}" "$root/usr/local/bin/${file##*/}"
        copy_libraries "$real" "$root"
    done
    tar -C "$root" -c . | docker import --change 'ENV PATH=/usr/local/bin' - "$1" >/dev/null
    rm -r "$root"
}

# add_kubernetes_images DIRECTORY VERSION: appends them to `images`, under the names that kubeadm would pull.
add_kubernetes_images() {
    local name
    import_program_image kubernetes "$1"/kube-{apiserver,controller-manager,scheduler}
    for name in $("$1/kubeadm" config images list --kubernetes-version "$2" | grep -e /kube- -e /pause); do
        if [[ $name == */pause:* ]]; then docker tag localhost/pause:1 "$name"; else docker tag kubernetes "$name"; fi
        images+=("$name")
    done
}

make_master_images() {
    local images=("$store_image")
    make_images
    add_kubernetes_images "$programs" "$kubernetes_version"
    if [ -n "$upgrade" ]; then add_upgrade_images; fi
    docker save -o "$work/masters.tar" "${images[@]}"
    stop_engine
}

need_failover_packages() {
    need_packages haproxy=haproxy python3=python3
    if [ "$failover" = keepalived ]; then
        need_packages keepalived=keepalived
    else
        need_packages corosync=corosync pacemakerd=pacemaker crm_mon=pacemaker-cli-utils /usr/lib/ocf/resource.d/heartbeat/IPaddr2=resource-agents \
            ha_cluster_exporter=prometheus-hacluster-exporter
    fi
}

all_in_pacemaker() { on machine-1 crm_mon --one-shot | grep -F "Online: [ ${masters[*]} ]"; }
configure_pacemaker() {
    wait_for 180 "three Pacemaker nodes" all_in_pacemaker
    step machine-1 pacemaker
}

# new_master NAME: an empty machine with its generated files.
new_master() {
    write_machine "${1##*-}"
    cp -r "$work/generated/$1/." "$work/$1/"
    ln "$work/masters.tar" "$work/$1/"
    start_machine "$1"
}
await_boot() { wait_for 300 "$1 boots" on "$1" test -e /run/booted; }

start_masters() {
    local machine options=(--image "$store_image")
    if [ "$topology" = external ]; then options=(--store external); fi
    if [ "$failover" = pacemaker ]; then options+=(--failover pacemaker --fencing none); fi
    PATH=$programs:$PATH in_control deploy/control-plane/generate --virtual-ip "$virtual_ip/24" --interface eth0 "${options[@]}" --out "$work/generated" \
        machine-1=10.88.0.11 machine-2=10.88.0.12 machine-3=10.88.0.13
    cp "$work/generated/machine-1/etc/kubernetes/admin.conf" "$settings/"
    for machine in "${masters[@]}"; do new_master "$machine"; done
    for machine in "${masters[@]}"; do
        await_boot "$machine"
        if [ "$topology" = external ]; then step "$machine" external; fi
    done
    if [ "$failover" = pacemaker ]; then configure_pacemaker; fi
    step machine-1 init
    for machine in "${masters[@]:1}"; do step "$machine" join; done
    wait_for 120 "three masters" kubectl wait --for=condition=Ready node "${masters[@]}"
}

start_workers() {
    local machine join
    join=$(shell machine-1 'command kubeadm token create --print-join-command')
    for machine in "${workers[@]}"; do
        write_machine "${machine##*-}"
        start_machine "$machine"
        await_boot "$machine"
        shell "$machine" "$join" >"$work/$machine/steps.log" 2>&1 || { tail "$work/$machine/steps.log" >&2; fail "$machine does not join"; }
    done
    wait_for 60 "all machines" all_ready
    kubectl create deployment web --image "$client_image" -- httpd -f -p 8080 >/dev/null
    kubectl create service nodeport web --tcp 8080 --node-port 30080 >/dev/null
    wait_for 90 "the pod" in_control curl --silent --max-time 2 --noproxy '*' "$pod_url"
}

build_cluster() {
    chmod 755 "$work"
    need_failover_packages
    find_programs
    (cd scripts/kubernetes/programs && go build -mod=readonly -o "$programs/load" ./load)
    cp "$almadia" "$programs/almadia"
    write_kubectl
    write_kubelet_settings
    make_master_images
    make_network
    start_masters
    say "three masters are ready behind https://$virtual_ip:8443"
    start_workers
    say "two workers are ready, and a pod answers"
    touch "$work/built"
}
