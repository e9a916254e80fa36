# The row of run.sh for two members with a witness in a bucket. Sourced, never run.
# lib.sh sets the variables, and wait_for calls the probes.
# shellcheck shell=bash disable=SC2154,SC2329

# With the values of docs/operating/two-members.md. One client writes through the Service from the first fault to the last.
row_pair() {
    local role values=(--set "replicaCount=2,podAntiAffinityPreset=hard,toolbox.enabled=false"
        --set "witness.url=s3://witnesses/shop-17,witness.existingSecret=witness-keys,witness.caSecret=witness-ca"
        --set "witness.s3.region=eu-west-1,witness.s3.endpoint=https://$control:8333")
    enter_namespace pair
    start_witness_store
    deploy "${values[@]}"
    await_protected
    # The writer must not be on a machine that loses power.
    kubectl cordon "$(machine_of almadia-0)" "$(machine_of almadia-1)" >/dev/null
    begin_writing
    kubectl uncordon --selector kubernetes.io/os >/dev/null

    for role in leader follower; do pair_step "power loss of the $role" lose_machine "$role"; done
    for role in leader follower; do pair_step "deletion of the $role's pod" delete_member_pod "$role"; done
    pair_step "rolling update" roll_pair "${values[@]}"

    # This finds every acknowledged write on almadia-0, and leaves that member's keys in $work/kept.
    end_writing
    kubectl exec almadia-1 -- almadia get on/ --prefix --keys-only --endpoints http://127.0.0.1:2379 | sort | diff - "$work/kept" ||
        fail "almadia-1 has other keys than almadia-0"
    leave_namespace
    stop witness
}

# SeaweedFS, because members refuse the MinIO of start_s3: it lets a write with If-Match create a missing object.
start_witness_store() {
    local weed keys=(AWS_ACCESS_KEY_ID=site AWS_SECRET_ACCESS_KEY=right-key)
    weed=$(conda_program weed seaweedfs=4.18)
    certificate witness /CN=witness "IP:$control"
    mkdir -p "$work/witness"
    start witness env --chdir "$work/witness" "${keys[@]}" "$weed" -logtostderr server -dir=. "-ip=$control" \
        -master.telemetry=false -master.peers=none -master.volumeSizeLimitMB=16 -volume.max=100 -volume.minFreeSpace=0 \
        -filer -filer.localSocket=filer.sock -s3 -s3.localSocket=s3.sock -s3.port.iceberg=0 \
        "-s3.cert.file=$settings/witness.crt" "-s3.key.file=$settings/witness.key"
    # A bucket is a directory of the filer.
    wait_for 120 "the witness's bucket" in_control curl --silent --fail --noproxy '*' --request POST "http://$control:8888/buckets/witnesses/"
    secret witness-ca --from-file "$settings/ca.crt"
    secret witness-keys "${keys[@]/#/--from-literal=}"
}

# pair_step TITLE COMMAND…: after the command, the pair must be protected again and accept writes.
pair_step() {
    local first
    first=$(acknowledged_writes | wc -l)
    "${@:2}"
    await_protected
    await_writes "after the $1"
    acknowledged_writes | tail -n "+$first" >"$work/step"
    say "$1: protected again; at most $(longest_pause_ms "$work/step") ms between two writes"
}

# lose_machine ROLE: the machine of that member stays off until Kubernetes has noticed, which takes about a minute.
lose_machine() {
    local lost survivor machine
    lost=$(member_in_role "$1")
    survivor=almadia-$((1 - ${lost##*-}))
    machine=$(machine_of "$lost")
    stop_machine "$machine"
    wait_for 60 "the takeover by $survivor" reports_state "$survivor" degraded
    await_writes "while $lost is lost"
    kubectl wait --for=condition=Ready=false "pod/$lost" --timeout 3m >/dev/null || fail "Kubernetes has not noticed the loss of $lost"
    wait_for 60 "the disruption budget" kubectl wait --for='jsonpath={.status.currentHealthy}=1' pdb/almadia
    can_evict "$survivor" && fail "the sole voter can be evicted"
    grep -qF "disruption budget" "$work/eviction" || fail "$(cat "$work/eviction")"
    await_writes "after Kubernetes has noticed the loss of $lost"
    start_machine "$machine"
}

# delete_member_pod ROLE
delete_member_pod() {
    local pod
    pod=$(member_in_role "$1")
    kubectl delete pod "$pod" >/dev/null
}

# roll_pair VALUES…
roll_pair() {
    local before
    before=$(pair_uids)
    deploy "$@" --set podAnnotations.rolled=once --timeout 6m
    kubectl rollout status statefulset/almadia --timeout 3m >/dev/null || fail "the rolling update does not end"
    [ "$({ echo "$before" && pair_uids; } | sort -u | wc -l)" = 4 ] || fail "the rolling update has not replaced both pods"
    [ "$(restarts)" = "0 0" ] || fail "a member has crashed"
}

# Pods count as available only after minReadySeconds, and a rolling update does not spare the others.
await_protected() {
    is_protected() {
        reports_state almadia-0 protected && reports_state almadia-1 protected &&
            [ "$(kubectl get statefulset almadia -o 'jsonpath={.status.availableReplicas}')" = 2 ]
    }
    wait_for 240 "a protected pair" is_protected
}

# await_writes WHEN: the first new line of the log can be a write that was acknowledged earlier, so this waits for several.
await_writes() {
    local count
    count=$(acknowledged_writes | wc -l)
    has_written() { [ "$(acknowledged_writes | wc -l)" -ge $((count + 5)) ]; }
    wait_for 90 "writes $1" has_written
}

acknowledged_writes() { kubectl logs writer --timestamps | grep -E '^\S+ on/[0-9]+$'; }

# member_in_role ROLE
member_in_role() { inside status --cluster | awk -v role="  $1  " '$0 ~ role { print $2 }' | grep -x 'almadia-[01]' || fail "the pair has no $1"; }
machine_of() { kubectl get pod "$1" -o 'jsonpath={.spec.nodeName}'; }
pair_uids() { kubectl get pod almadia-{0,1} -o 'jsonpath={range .items[*]}{.metadata.uid}{"\n"}{end}'; }
reports_state() { metric "$1" almadia_witness_state | grep -Fx "almadia_witness_state{state=\"$2\"} 1"; }

can_evict() {
    jq -n --arg name "$1" '{apiVersion: "policy/v1", kind: "Eviction", metadata: {$name}}' |
        kubectl create --raw "/api/v1/namespaces/pair/pods/$1/eviction?dryRun=All" -f - >"$work/eviction" 2>&1
}
