# What is shown on the cluster of lib.sh, a function a row. Sourced by run.sh, never run.
# shellcheck shell=bash

# Volumes as a cloud would give them: they follow the pod to any machine.
make_volumes() {
    local number
    for number in $(seq 70); do
        mkdir -p -m 777 "$work/volumes/$number"
        printf 'apiVersion: v1\nkind: PersistentVolume\nmetadata: { name: volume-%s }\nspec:\n  capacity: { storage: 8Gi }\n  accessModes: [ReadWriteOnce]\n  hostPath: { path: "%s" }\n---\n' \
            "$number" "$work/volumes/$number"
    done | kubectl create -f - >/dev/null
}

# objects FIRST LAST: ConfigMaps to write.
objects() { seq -f '{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"load-%g","labels":{"load":"yes"}}}' "$1" "$2"; }
store_leader() { in_control "$almadia" status --cluster --endpoints "$store" | awk '/  leader  / { print $2 }'; }

# The control plane's own store: its leader is killed while objects are written. What was under way at that moment may be refused, since nobody
# knows what became of it; nothing else is, every object that was acknowledged is there, and a watch has seen each.
row_store_leader_killed() {
    local leader writer
    kubectl get configmaps -l load=yes --watch --no-headers >"$work/watched" &
    objects 1 300 | kubectl create -f - >"$work/created" 2>"$work/refused" &
    writer=$!
    wait_for 30 "the first objects" test -s "$work/created"
    leader=$(store_leader)
    store_cluster kill "$leader"
    wait "$writer" || [ "$(wc -l <"$work/refused")" = 1 ] || { cat "$work/refused" >&2; fail "more than what was under way was refused when $leader was killed"; }
    kubectl get configmaps -l load=yes --chunk-size 50 -o name | sort >"$work/there"
    [ -z "$(sed 's# created##' "$work/created" | sort | comm -23 - "$work/there")" ] || fail "acknowledged objects are missing"
    seen() { [ "$(cut -d' ' -f1 "$work/watched" | sort -u | wc -l)" = "$(wc -l <"$work/there")" ]; }
    (wait_for 120 "the watch shows every object" seen) || fail "a watch has missed objects"
    store_cluster start "$leader"
    say "$leader was killed under the API server: $(wc -l <"$work/created") of 300 objects acknowledged and there, $(wc -l <"$work/refused") refused"
}

# The control plane moves to etcd, from there to Almadia, and both again, by the steps of docs/migration.md. Meanwhile a Deployment
# rolls, which ends only if the watches of controllers, scheduler and kubelets go on.
row_store_moved() {
    local etcd=$tools_cache/etcd37/bin old=http://127.0.0.1:2375 move count=0 writer before
    scripts/build-etcd.sh "${etcd%/bin}" >/dev/null || unavailable "there is no etcd to move to"
    kubectl create deployment rolling --image localhost/pause:1 --replicas 4 >/dev/null
    kubectl patch deployment rolling -p '{"spec":{"minReadySeconds":3,"template":{"spec":{"terminationGracePeriodSeconds":1}}}}' >/dev/null
    version() { kubectl get --raw '/api/v1/namespaces?limit=1' | grep -o -m 1 '"resourceVersion":"[0-9]*' | sed -n '1s/.*"//p'; }
    for move in to_etcd to_almadia to_etcd to_almadia; do
        count=$((count + 1))
        kubectl set env deployment/rolling "MOVE=$count" >/dev/null
        objects "${count}000" "${count}299" | kubectl create -f - >"$work/moved-$count" 2>/dev/null &
        writer=$!
        wait_for 30 "the first objects" test -s "$work/moved-$count"
        before=$(version)
        "move_$move"
        [ "$(version)" -gt "$before" ] || fail "$move: the resource version went back"
        wait "$writer" || true
        kubectl get configmaps -l load=yes -o name | sort >"$work/there"
        [ -z "$(sed 's# created##' "$work"/moved-* | sort | comm -23 - "$work/there")" ] || fail "$move: acknowledged objects are missing"
        kubectl rollout status deployment/rolling --timeout 180s >/dev/null || fail "$move: the Deployment does not roll on"
        say "$move: $(wc -l <"$work/moved-$count") acknowledged objects are there, the Deployment has rolled"
    done
    kubectl delete deployment rolling >/dev/null
}

move_to_etcd() {
    local member=(--data-dir "$work/etcd-$count" --initial-cluster default=http://127.0.0.1:2385 --initial-advertise-peer-urls http://127.0.0.1:2385)
    stop kube-apiserver
    in_control "$almadia" snapshot save --format etcd "$work/back.db" --endpoints "$store" >/dev/null
    store_cluster down
    rm -r "$work"/store-{0,1,2}
    "$etcd/etcdutl" snapshot restore "$work/back.db" "${member[@]}" >>"$work/etcd.log" 2>&1
    start etcd "$etcd/etcd" "${member[@]}" --listen-peer-urls http://127.0.0.1:2385 --listen-client-urls "$old" --advertise-client-urls "$old"
    start_api_server "$old"
}

move_to_almadia() {
    start_store
    in_control "$almadia" migrate --from "$old" --endpoints "$store" --cut-over | sed -n 1p
    stop kube-apiserver etcd
    start_api_server "$store"
}

# From the chart's package by the steps of docs/install.md, where pods must keep to the strictest rules.
row_install() {
    kubectl label namespace default pod-security.kubernetes.io/enforce=restricted >/dev/null
    "$helm" package deploy/chart --destination "$work" >/dev/null
    [ "$(cd "$work" && eval "$(manual_step "$OLDPWD/docs/install.md" kubernetes | sed s/registry.example/localhost/)" | tail -n 1)" = Hello ] ||
        { kubectl get pods -o wide >&2; kubectl get events | tail -n 20 >&2; fail "helm install"; }
    [ "$(kubectl get pods -l app.kubernetes.io/component=member -o 'jsonpath={range .items[*]}{.spec.nodeName}{"\n"}{end}' | sort -u | wc -l)" = 3 ] || fail "two members share a machine"
}

# A restart of the API server expires the resource version of an unchanged StatefulSet.
row_api_requests() {
    local version requests
    kubectl wait statefulset/almadia --for 'jsonpath={.status.availableReplicas}=3' --timeout 90s >/dev/null
    kubectl annotate namespace default later-write=yes >/dev/null
    stop kube-apiserver
    start_api_server "$store"
    sleep 25
    version=$(kubectl get statefulset almadia -o 'jsonpath={.metadata.resourceVersion}')
    [[ $(kubectl get --raw "/apis/apps/v1/statefulsets?watch=true&timeoutSeconds=1&resourceVersion=$version") = *Expired* ]] ||
        fail "the StatefulSet's version has not expired, so this row would test nothing"
    requests=$(kubectl get --raw /metrics |
        awk '/^apiserver_request_total.*resource="statefulsets".*verb="GET"/ { sum += $NF } END { print sum + 0 }')
    ((requests >= 3 && requests <= 15)) || fail "three idle members read their StatefulSet $requests times in 25 s"
}

# All pods get new addresses while DNS keeps the old ones. The members must find each other when it catches up.
row_stale_dns() {
    inside put stale-dns kept >/dev/null
    restart_controllers '--controllers=*,-endpointslice-controller'
    kubectl delete pod almadia-{0,1,2} >/dev/null
    lacks_quorum() { [ "$(kubectl logs almadia-0 | grep -c 'no leader: quorum')" -ge 2 ]; }
    wait_for 120 "half a minute without a quorum" lacks_quorum
    restart_controllers
    dns_is_current() {
        [ "$(kubectl get endpointslices -l kubernetes.io/service-name=almadia-peers -o 'jsonpath={..addresses[*]}' | xargs -n 1 | sort)" = \
            "$(kubectl get pods almadia-{0,1,2} -o 'jsonpath={..status.podIP}' | xargs -n 1 | sort)" ]
    }
    wait_for 120 "current DNS records" dns_is_current
    local begin=$SECONDS
    [ "$(inside get stale-dns --timeout 30s | tail -n 1)" = kept ] || fail "no quorum although DNS is current"
    say "the cluster serves $((SECONDS - begin)) s after DNS caught up"
    inside del stale-dns >/dev/null
    kubectl wait --for=condition=Ready pod/almadia-{0,1,2} --timeout 60s >/dev/null
}

row_helm_test() {
    helm test almadia --logs --timeout 3m >"$work/test" || { tail -n 30 "$work/test" >&2; fail "helm test"; }
    cat "$work/test"
}

# The script for any cluster: all pods deleted, the leader's pod killed, its machine stopped and started.
row_validate() {
    write_kubectl
    export -f start_machine stop_machine connect_machine first_process
    export lab work programs settings control machines
    PATH=$work/bin:$PATH scripts/validate-kubernetes.sh --stop-machine 'stop_machine "$MACHINE"' --start-machine 'start_machine "$MACHINE"' | tee "$work/validated"
    [ "$(grep -c '^-> OK' "$work/validated")" = 5 ] || fail "not all five steps hold"
}

# Begins to write in a pod, through the clients' Service; what is acknowledged stands in the pod's log.
begin_writing() {
    # The keys of an earlier row would hide a loss.
    inside del on/ --prefix >/dev/null
    kubectl apply -f - >/dev/null <<YAML
apiVersion: v1
kind: Pod
metadata: { name: writer }
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  securityContext: { runAsNonRoot: true, runAsUser: 10001, seccompProfile: { type: RuntimeDefault } }
  volumes: [{ name: tmp, emptyDir: {} }]
  containers:
    - name: writer
      image: $client_image
      command: [sh, -c, 'n=0; while [ ! -e /tmp/enough ]; do n=\$((n + 1)); almadia put on/\$n x --endpoints http://almadia:2379 --timeout 30s >/dev/null && echo on/\$n; done; exit 0']
      volumeMounts: [{ name: tmp, mountPath: /tmp }]
      securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
YAML
    wait_for 30 "the first writes" writes
}
writes() { kubectl logs writer | grep -q .; }

# Ends it: every acknowledged write must be there. Says how long none was.
end_writing() {
    local pause
    kubectl exec writer -- touch /tmp/enough
    kubectl wait --for=jsonpath='{.status.phase}'=Succeeded pod/writer --timeout=40s >/dev/null || fail "the writer does not end"
    kubectl logs writer --timestamps >"$work/said"
    # What is not known is not acknowledged.
    grep ' on/' "$work/said" >"$work/log"
    grep -v ' on/' "$work/said" || true
    kubectl delete pod writer --grace-period=1 >/dev/null
    inside get on/ --prefix --keys-only | sort >"$work/kept"
    [ -z "$(cut -d' ' -f2 "$work/log" | sort | comm -23 - "$work/kept")" ] || fail "acknowledged keys are gone"
    pause=$(longest_pause_ms "$work/log")
    say "$(wc -l <"$work/log") writes meanwhile, all there; at most $pause ms from one to the next"
}

# longest_pause_ms FILE: between two lines of the writer's log.
longest_pause_ms() {
    python3 -c '
import datetime, sys
times = [datetime.datetime.fromisoformat(line.split()[0][:26]) for line in open(sys.argv[1])]
print(max(int((b - a).total_seconds() * 1000) for a, b in zip(times, times[1:])))' "$1"
}

inside() { kubectl exec almadia-0 -- /usr/local/bin/almadia --endpoints http://127.0.0.1:2379 "$@"; }
members_are() { [ "$(inside members | grep -c ' started  *voter ')" = "$1" ]; }
restarts() { kubectl get pods -l app.kubernetes.io/component=member -o 'jsonpath={.items[*].status.containerStatuses[0].restartCount}'; }

# Three to five to three by the replica count alone, which members read from the API; nobody restarts, nothing acknowledged is lost.
row_scale() {
    local before
    before=$(restarts)
    begin_writing
    kubectl scale statefulset almadia --replicas 5 >/dev/null
    wait_for 120 "five members" members_are 5
    kubectl rollout status statefulset/almadia --timeout 90s >/dev/null
    kubectl scale statefulset almadia --replicas 3 >/dev/null
    wait_for 120 "three members again" members_are 3
    # A member leaves the cluster before its pod is deleted, and `restarts` lists terminating pods too.
    pods_deleted() { [ "$(restarts | wc -w)" = 3 ]; }
    wait_for 120 "the deletion of two pods" pods_deleted
    end_writing
    [ "$(restarts)" = "$before" ] || fail "a member was restarted: the restart counts were $before and are $(restarts)"
}

# The pod and its claim are deleted: the same name comes back on an empty volume, and is let in unattended.
row_lost_disk() {
    local before begin=$SECONDS
    before=$(inside members)
    begin_writing
    kubectl delete pvc data-almadia-1 --wait=false >/dev/null
    kubectl delete pod almadia-1 >/dev/null
    healed() { members_are 3 && [ "$(inside members)" != "$before" ] && kubectl wait --for=condition=Ready pod/almadia-1 --timeout=1s; }
    wait_for 60 "a new member on the empty volume" healed
    say "a lost volume is healed $((SECONDS - begin)) s after it was taken"
    end_writing
}

# Other values roll the pods, one after the other; the leader's own Service then leads to the leader, also to the next one.
row_upgrade() {
    local first
    # Pods that have been ready for less than minReadySeconds count as missing already, and Kubernetes restarts them all at once.
    kubectl wait --for=jsonpath='{.status.availableReplicas}'=3 statefulset/almadia --timeout=30s >/dev/null || fail "three members are not available"
    begin_writing
    helm upgrade almadia deploy/chart --set leaderService.enabled=true --wait --timeout 4m >/dev/null || fail "helm upgrade"
    kubectl rollout status statefulset/almadia --timeout 180s >/dev/null
    end_writing
    wait_for 30 "the leader's Service" leader_is_served
    first=$(served_leader)
    inside move-leader "$([ "$first" = almadia-0 ] && echo almadia-1 || echo almadia-0)" >/dev/null
    wait_for 30 "the leader's Service after a change" leader_is_served
    [ "$(served_leader)" != "$first" ] || fail "the leader's Service has not moved"
}
served_leader() { kubectl get endpointslices -l kubernetes.io/service-name=almadia-leader -o 'jsonpath={.items[*].endpoints[*].targetRef.name}'; }
leader_is_served() { [ "$(served_leader)" = "$(inside status --cluster | awk '/  leader  / { print $2 }')" ]; }

# `kubectl apply -f deploy/kubernetes/` as a beginner types it: the client waits for the store and ends, the test pod has a shell.
row_plain_manifests() {
    kubectl create namespace plain >/dev/null
    kubectl -n plain apply -f deploy/kubernetes/ >/dev/null
    kubectl -n plain wait --for=jsonpath='{.status.phase}'=Succeeded pod/almadia-client --timeout=120s >/dev/null || fail "the client's check"
    kubectl -n plain logs almadia-client
    kubectl -n plain exec almadia-test -- almadia status --cluster
}
