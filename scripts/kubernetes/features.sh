# The rows of run.sh for continuous backup, quotas and read replicas, all with TLS and a password. Sourced, never run.
# lib.sh sets the variables, and wait_for calls the probes.
# shellcheck shell=bash disable=SC2154,SC2329

secured=(--set "tls.selfSigned=true,auth.rbac.rootPassword=given")

pod_of() { kubectl get pods -l "app.kubernetes.io/component=$1" -o 'jsonpath={.items[0].metadata.name}'; }
current_revision() { toolbox almadia get x --write-out json | jq -e .header.revision; }
all_keys() { toolbox almadia get --prefix "" --output json "$@" | jq -ce ".kvs[]"; }
is_archived() { [ "$(metric "$(pod_of follow)" almadia_backup_follow_revision | cut -d' ' -f2)" -ge "$1" ]; }

await_archive() {
    local revision
    revision=$(current_revision)
    wait_for 180 "revision $revision in the archive" is_archived "$revision"
}

delete_leader_pod() {
    local leader
    leader=$(toolbox almadia status --cluster | awk '/  leader  / { print $2 }')
    kubectl delete pod "$leader" >/dev/null
    wait_for 120 "the restart of $leader" kubectl wait --for=condition=Ready "pod/$leader"
}

# check_restore EXPECTED VALUES…: deletes the release with its volumes, installs it again, and compares each member's keys.
check_restore() {
    local ordinal
    helm uninstall almadia --wait --cascade foreground >/dev/null
    kubectl delete pvc --all >/dev/null
    deploy "${@:2}"
    wait_for 60 "three restored voters" voters_are 3
    for ordinal in 0 1 2; do
        all_keys --endpoints "https://almadia-$ordinal.almadia-peers:2379" | diff - <(echo "$1") ||
            fail "almadia-$ordinal has other keys after the restore with ${*: -1}"
    done
}

# An encrypted archive in a bucket spans a leader change. The cluster is restored to a time, and then to an earlier revision.
row_continuous_backup() {
    local values revision at_revision time at_time
    need_packages age-keygen=age
    enter_namespace continuous
    start_s3
    age-keygen 2>/dev/null >"$work/identity"
    secret age --from-file "$work/identity"
    values=("${secured[@]}" --set "s3.endpoint=https://$control:9000,s3.existingSecret=s3,s3.caSecret=s3-ca"
        --set "backup.to=s3://backups/continuous,backup.recipients={$(age-keygen -y "$work/identity")}"
        --set "backup.continuous.enabled=true,backup.continuous.exclude={events/}")
    deploy "${values[@]}"
    toolbox almadia put kept/a first >/dev/null
    # The first snapshot is now stored, so the later writes can be restored only from archived changes.
    await_archive
    toolbox almadia put kept/b first >/dev/null
    revision=$(current_revision)
    at_revision=$(all_keys)
    delete_leader_pod
    toolbox sh -ec 'almadia put kept/a second; almadia del kept/b; almadia put kept/c first' >/dev/null
    at_time=$(all_keys)
    toolbox almadia put events/a excluded >/dev/null
    # Cluster time can differ slightly from this clock after a leader change.
    sleep 2
    time=$(date --utc +%FT%T.%3NZ)
    sleep 2
    toolbox sh -ec 'almadia del kept/ --prefix; almadia put mistake x' >/dev/null
    await_archive

    values+=(--set "restore.from=s3://backups/continuous,restore.identitySecret=age,restore.bumpRevision=1000")
    check_restore "$at_time" "${values[@]}" --set "restore.toTime=$time"
    [ "$(current_revision)" -gt 1000 ] || fail "the revision was not bumped"
    # The restored cluster writes to the same archive.
    toolbox almadia put restored yes >/dev/null
    await_archive
    refuses "is running and has data" "${values[@]}" --set "restore.toRevision=$revision"
    deploy "${values[@]}" --set "restore.toTime=$time"
    check_restore "$at_revision" "${values[@]}" --set "restore.toRevision=$revision"
    leave_namespace
    stop s3
}

# exceeds_quota KEY VALUE
exceeds_quota() {
    if toolbox almadia put "$@" >"$work/refused" 2>&1; then fail "no quota rejects $1"; fi
    grep -qF "quota exceeded" "$work/refused" || fail "$(cat "$work/refused")"
}

# The Job applies quotas at the installation, at a change and at a rollback. Only pruneQuotas deletes them.
row_quotas() {
    local large values=("${secured[@]}" --wait-for-jobs)
    large=$(printf '%02000d' 0)
    enter_namespace quotas
    deploy "${values[@]}" --set-json 'quotas=[{"prefix":"/a/","keys":1},{"prefix":"/b/","bytes":"1KiB","keys":10000000},{"preset":"kubernetes"}]'
    toolbox sh -ec 'almadia put /a/1 x; almadia put /b/1 x' >/dev/null
    exceeds_quota /a/2 x
    exceeds_quota /b/2 "$large"
    toolbox almadia quota list | grep '/registry/leases/.* high' >/dev/null || fail "the preset is not applied"

    deploy "${values[@]}" --set-json 'quotas=[{"prefix":"/a/","keys":2}]'
    toolbox almadia put /a/2 x >/dev/null || fail "the quota is not raised"
    exceeds_quota /a/3 x
    exceeds_quota /b/2 "$large"

    deploy "${values[@]}" --set pruneQuotas=true
    toolbox sh -ec "almadia put /a/3 x; almadia put /b/2 $large" >/dev/null || fail "the quotas are not pruned"

    helm rollback almadia --wait --wait-for-jobs >/dev/null || fail "helm rollback"
    exceeds_quota /a/4 x
    leave_namespace
}

learners_are() { toolbox almadia member list --write-out json | jq -e --argjson count "$1" '[.members[] | select(.isLearner)] | length == $count'; }
voter_containers() { kubectl get pod almadia-{0,1,2} -o 'jsonpath={.items[*].status.containerStatuses[0].containerID}'; }
served_pods() { kubectl get endpointslices -l "kubernetes.io/service-name=$1" -o json | jq -r '[.items[].endpoints[].targetRef.name] | sort | join(" ")'; }

# check_replicas COUNT: a write through the replicas' Service reaches the voters, and each replica has the voters' keys.
check_replicas() {
    local ordinal expected key=through-replica/$SECONDS
    kubectl rollout status statefulset/almadia-replica --timeout 180s >/dev/null || fail "the replicas are not ready"
    learners_are "$1" >/dev/null || fail "the cluster does not have $1 learners"
    voters_are 3 || fail "the replicas have changed the number of voters"
    toolbox almadia put "$key" x --endpoints https://almadia-replica:2379 --timeout 30s >/dev/null
    expected=$(all_keys)
    [[ $expected == *"$key"* ]] || fail "the voters lack a write through a replica"
    for ((ordinal = 0; ordinal < $1; ordinal++)); do
        all_keys --endpoints "https://almadia-replica-$ordinal.almadia-replica-peers:2379" | diff - <(echo "$expected") ||
            fail "almadia-replica-$ordinal differs from the voters"
    done
}

# Replicas join a running cluster whose certificates do not name them yet. They are scaled to zero and back, and no voter restarts.
row_read_replicas() {
    local before
    enter_namespace replicas
    deploy "${secured[@]}"
    toolbox almadia put earlier x >/dev/null
    before=$(voter_containers)
    deploy "${secured[@]}" --set readReplicas.enabled=true
    check_replicas 2
    [ "$(served_pods almadia)" = "almadia-0 almadia-1 almadia-2" ] || fail "the voters' Service selects $(served_pods almadia)"
    [ "$(served_pods almadia-replica)" = "almadia-replica-0 almadia-replica-1" ] || fail "the replicas' Service selects $(served_pods almadia-replica)"

    kubectl scale statefulset almadia-replica --replicas 0 >/dev/null
    wait_for 120 "the replicas leave the cluster" learners_are 0
    kubectl wait --for=delete pod/almadia-replica-{0,1} --timeout 120s >/dev/null
    # Two of these start on the volumes of the replicas that have left.
    kubectl scale statefulset almadia-replica --replicas 3 >/dev/null
    check_replicas 3
    [ "$(voter_containers)" = "$before" ] || fail "a voter was restarted"
    delete_leader_pod
    check_replicas 3
    leave_namespace
}
