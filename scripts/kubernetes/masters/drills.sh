# The faults and repairs of masters.sh, a function each, under the writers and watchers of programs/load. Sourced, never run.
# shellcheck shell=bash

table_line() { printf '%-46s %11s %8s %13s %8s  %s\n' "$@"; }
begin_table() { table_line drill "longest gap" refused acknowledged relists "" >"$work/table"; }
add_to_table() { table_line "$@" | tee -a "$work/table"; }

begin_load() {
    namespace=load-$(date +%s%N)
    wait_for 30 "a namespace" kubectl create namespace "$namespace"
    : >"$work/load.log"
    start load "$programs/load" "$settings/admin.conf" "$namespace" "$pod_url"
    wait_for 30 "the first writes" grep -x ready "$work/load.log"
    sleep 2
}

# end_load TITLE [NOTE]
end_load() {
    local load gap refused acknowledged relists
    load=$(cat "$work/load.pid")
    rm "$work/load.pid"
    kill "$load" || true
    wait "$load" || { tail -n 5 "$work/load.log" >&2; fail "$1"; }
    read -r gap refused acknowledged relists < <(tail -n 1 "$work/load.log")
    mv "$work/load.log" "$work/$namespace.log"
    add_to_table "$1" "$gap s" "$refused" "$acknowledged" "$relists" "${2:-}"
}

holders() {
    local machine
    for machine in "${masters[@]}"; do
        if [ -n "$(ip -n "$lab-${machine##*-}" address show to "$virtual_ip" 2>/dev/null)" ]; then echo "$machine"; fi
    done
}
is_only_holder() { [ "$(holders)" = "$1" ]; }
has_moved_from() { [[ $(holders) == machine-[^${1##*-}] ]]; }

# watch_holders SECONDS: samples the holders for that long, and raises `held_twice_ms` to the longest time with more than one.
watch_holders() {
    local deadline=$((SECONDS + $1)) single_at=${EPOCHREALTIME/[.,]/} overlap="" count now
    while [ $SECONDS -lt $deadline ]; do
        count=$(holders | wc -l) now=${EPOCHREALTIME/[.,]/}
        # An overlap is counted from the last sample before it to the first sample after it.
        if [ "$count" -gt 1 ] || [ -n "$overlap" ]; then
            held_twice_ms=$(((now - single_at) / 1000 > held_twice_ms ? (now - single_at) / 1000 : held_twice_ms))
        fi
        if [ "$count" -gt 1 ]; then overlap=1; else overlap="" single_at=$now; fi
        sleep 0.1
    done
}

another_master() { printf '%s\n' "${masters[@]}" | grep -vx -m 1 "$(holders)"; }
store_leader() { shell machine-1 'almadia status --cluster' | awk '/  leader  / { print $2 }'; }
api_is_ready() { on "$1" curl --silent --fail --max-time 2 --cacert /etc/kubernetes/pki/ca.crt "https://10.88.0.1${1##*-}:6443/readyz"; }

sees_all_servers() {
    [ "$(on "$1" curl --silent http://127.0.0.1:8405/metrics | grep -cE '^haproxy_server_status.*"(api-servers|store)".*"UP"} 1')" = $((2 * ${#masters[@]})) ]
}

# Each balancer sees three API servers and three members, each master runs its controllers, and one holds the address.
# A balancer takes 6 s to notice that an API server has stopped, so each is also asked directly.
is_whole() {
    local machine
    for machine in "${masters[@]}"; do
        sees_all_servers "$machine" && api_is_ready "$machine" || return
        on "$machine" pgrep kube-scheduler && on "$machine" pgrep kube-controller || return
    done
    [ "$failover" = keepalived ] || all_in_pacemaker || return
    [ "$(holders | wc -l)" = 1 ] && all_ready
}
stays_whole() { is_whole && sleep 5 && is_whole; }
settle() { wait_for 300 "a whole control plane" stays_whole; }

# Sets `victim` to the holder of the virtual IP, and makes it the store's leader too.
choose_victim() {
    victim=$(holders)
    shell "$victim" 'almadia move-leader "$name"' >/dev/null
}
unplug() { ip -n "$lab" link set "m${1##*-}" nomaster; }
plug() { ip -n "$lab" link set "m${1##*-}" master bridge; }

# The controllers, the scheduler and a kubelet must all work for this.
roll_a_pod() {
    wait_for 30 "a Deployment" kubectl -n "$namespace" create deployment proof --image localhost/pause:1
    wait_for 180 "a new pod" kubectl -n "$namespace" rollout status deployment proof --timeout 10s
    kubectl -n "$namespace" delete deployment proof >/dev/null
}

drill_quiet() {
    begin_load
    sleep 8
    end_load "no fault"
}

drill_store_leader() {
    victim=$(store_leader)
    begin_load
    on "$victim" pkill -9 -x 'etcd|almadia'
    sleep 8
    end_load "the store's leader is killed"
}

drill_api_server() {
    begin_load
    on machine-2 pkill -9 -x kube-apiserver
    sleep 8
    end_load "an API server is killed"
}

drill_balancer() {
    victim=$(holders)
    begin_load
    on "$victim" pkill -9 -x haproxy
    sleep 12
    end_load "HAProxy on the master with the IP is killed" "the address was on $victim and is on $(holders)"
}

drill_power() {
    local begin ready
    choose_victim
    begin_load
    stop_machine "$victim"
    sleep 25
    end_load "the master with IP and leader loses power" "the address moved to $(holders)"
    wait_for 30 "the pod through another master" kubectl exec deployment/web -- true
    begin_load
    begin=$SECONDS
    start_machine "$victim"
    wait_for 120 "the API server of $victim" api_is_ready "$victim"
    ready=$((SECONDS - begin))
    sleep 8
    end_load "it comes back" "its API server is ready after $ready s"
}

drill_power_other() {
    victim=$(another_master)
    begin_load
    stop_machine "$victim"
    sleep 12
    end_load "another master loses power"
    start_machine "$victim"
}

# A frozen machine's kernel answers nothing either. The signals reach only the machine's own process namespace.
drill_freeze() {
    choose_victim
    begin_load
    unplug "$victim"
    on "$victim" bash -c 'kill -STOP -1'
    sleep 30
    plug "$victim"
    on "$victim" bash -c 'kill -CONT -1'
    sleep 15
    end_load "the same is frozen for 30 s, and thaws"
}

drill_cut_off() {
    local held_twice_ms=0
    choose_victim
    begin_load
    unplug "$victim"
    watch_holders 30
    has_moved_from "$victim" || fail "30 s after $victim was cut off, the address is on: $(holders | xargs)"
    wait_for 30 "the pod through another master" kubectl exec deployment/web -- true
    plug "$victim"
    watch_holders 15
    end_load "the same is cut off for 30 s, and returns" "the address was held twice for $held_twice_ms ms"
}

drill_blackout() {
    local machine
    pod_url="" begin_load
    for machine in "${masters[@]}" "${workers[@]}"; do unplug "$machine"; done
    for machine in "${masters[@]}" "${workers[@]}"; do stop_machine "$machine"; done
    for machine in "${masters[@]}" "${workers[@]}"; do start_machine "$machine"; done
    end_load "all five machines lose power"
    roll_a_pod
    wait_for 120 "the pod" in_control curl --silent --max-time 2 --noproxy '*' "$pod_url"
}

drill_replace_members() {
    local machine before
    before=$(shell machine-1 'almadia member list -w simple' | cut -d, -f1)
    begin_load
    for machine in "${masters[@]}"; do
        step "$machine" replace
        settle
    done
    end_load "each member is replaced by an empty one"
    [ "$(shell machine-1 'almadia member list -w simple' | grep -cvF "$before")" = 3 ] || fail "not all members are new"
}

# After a failed upgrade, kubeadm 1.37 removes `member` and copies its backup over the data directory. The member would forget entries
# that it has acknowledged, so it must refuse to start.
drill_data_rollback() {
    begin_load
    shell machine-2 'cp -r /var/lib/etcd /var/lib/etcd-backup
        mv /etc/kubernetes/manifests/etcd.yaml /etc/kubernetes/
        while pgrep -x etcd >/dev/null; do sleep 1; done
        rm /var/lib/etcd/member
        cp -r /var/lib/etcd-backup/. /var/lib/etcd/
        rm -r /var/lib/etcd-backup
        mv /etc/kubernetes/etcd.yaml /etc/kubernetes/manifests/'
    wait_for 120 "the member's refusal" grep -r 'DIRECTORY-' "$work/machine-2/log/pods" --include '*.log'
    step machine-2 replace
    settle
    end_load "an older copy overwrites a member's data" "the member refused to start, and was replaced"
}

objects() { kubectl get configmaps --all-namespaces --no-headers -o custom-columns=:metadata.uid,:metadata.resourceVersion | sort; }

# expect_objects TITLE BEGIN: exactly those in $work/objects.
expect_objects() {
    local gap
    wait_for 180 "the API" kubectl get --raw /readyz --request-timeout 2s
    gap=$((SECONDS - $2))
    wait_for 30 "the objects" objects
    cmp "$work/objects" "$work/waited" || fail "$1: the objects differ"
    add_to_table "$1" "$gap s" - "$(wc -l <"$work/objects")" - ""
    roll_a_pod
}

drill_restore_all() {
    local machine begin stops=()
    begin_load
    stop load
    sleep 1
    objects >"$work/objects"
    step machine-1 save
    for machine in "${masters[@]:1}"; do cp "$work/machine-1/lib/backup.db" "$work/$machine/lib/"; done
    kubectl -n "$namespace" delete configmaps --all --wait=false >/dev/null
    begin=$SECONDS
    for machine in "${masters[@]}"; do step "$machine" stop & stops+=($!); done
    for machine in "${stops[@]}"; do wait "$machine"; done
    for machine in "${masters[@]}"; do step "$machine" restore; done
    expect_objects "all members are restored from a backup" "$begin"
}

# The tool exits with 2 without quorum.
has_one_vote() { { on "$1" corosync-quorumtool -s || true; } | grep -x 'Total votes: *1 *'; }

# The first master is among them, so that it must join like any other.
drill_two_lost() {
    local machine begin
    begin_load
    stop load
    sleep 1
    objects >"$work/objects"
    begin=$SECONDS
    for machine in machine-1 machine-2; do
        stop_machine "$machine"
        rm -rf "${work:?}/$machine"
    done
    if [ "$failover" = pacemaker ]; then
        wait_for 30 "Corosync notices the loss" has_one_vote machine-3
        step machine-3 quorum
    fi
    step machine-3 save
    step machine-3 stop
    step machine-3 restore 'members=$name=https://$address:2380'
    expect_objects "two masters are lost for good" "$begin"
    kubectl delete node machine-1 machine-2 >/dev/null
    for machine in machine-1 machine-2; do
        new_master "$machine"
        await_boot "$machine"
        step "$machine" join
    done
    settle
}
