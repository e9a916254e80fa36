# The rows: each begins and ends with three healthy members, 0 to 2, and says what it has measured. Sourced, never run.
# shellcheck shell=bash

all="0 1 2"

# others N: all but this one.
others() { local list=" $all "; xargs <<<"${list/ $1 / }"; }

# Founded in whatever order the pods start; the names of pods that are not there yet do not resolve. The client of `kubectl apply -f
# deploy/kubernetes/` starts with them, or before, is never started again, and ends well (M5.1).
row_any_order() {
    local number client_pod code=0
    run_pod deploy/kubernetes/client-pod.yaml almadia-client >"$work/client-pod" 2>&1 &
    client_pod=$!
    wait_for 60 "the client pod" client_pod_runs
    pod_start 2
    pod_start 0
    if almadia_at "0 2" --timeout 5s put early x >/dev/null 2>&1; then fail "two of three empty members have founded a cluster"; fi
    pod_start 1
    wait_for 30 "a cluster of three" caught_up "$all"
    say "a cluster $waited ms after the third member was started"
    wait "$client_pod" || code=$?
    if [ "$code" != 0 ] || ! grep -q "ALL CHECKS COMPLETED" "$work/client-pod"; then
        cat "$work/client-pod" >&2
        if [ "$code" = 3 ]; then retryable "the client pod reached no cluster in time"; fi
        fail "the client pod, started before the members"
    fi
    check "$all" || failed "the client's check"
    # M3 through a balanced name: each connection reaches whichever member the name leads to.
    for number in 1 2 3; do
        client almadia --endpoints http://almadia:2379 check --lang es >"$work/check" && grep -q "TODAS LAS PRUEBAS COMPLETADAS" "$work/check" ||
            { cat "$work/check" >&2; fail "the client's check through one name for all"; }
    done
}

client_pod_runs() { [ "$(docker ps --quiet --filter "label=$run" | wc -l)" -ge 2 ]; }

# M6: the leader's pod is killed; the check through the others: another leader, a higher term, the index goes on.
row_leader_killed() {
    check "$all" || failed "the client's check before"
    local killed=$leader old_term=$term old_index=$index
    docker kill "$run-$killed" >/dev/null
    check "$(others "$killed")" || failed "the client's check on the majority left"
    [ "$leader" != "$killed" ] || fail "the killed member $killed still leads"
    [ "$term" -gt "$old_term" ] || fail "term $term after $old_term"
    [ "$index" -gt "$old_index" ] || fail "index $index after $old_index"
    docker start "$run-$killed" >/dev/null
    wait_for 30 "member $killed back" caught_up "$all"
    say "leader $killed killed: term $old_term to $term, index $old_index to $index; back and caught up $waited ms after its start"
}

# A member that is frozen, then one that is cut off from the network; both go on by themselves.
row_paused_and_cut() {
    local frozen cut
    frozen=$(leader_of "$all")
    docker pause "$run-$frozen" >/dev/null
    wait_for 5 "writes without the frozen leader" almadia_at "$(others "$frozen")" --timeout 1s put frozen "$frozen"
    say "leader $frozen frozen: a write on the others after $waited ms"
    docker unpause "$run-$frozen" >/dev/null
    wait_for 30 "the frozen member back" caught_up "$all"
    cut=$(leader_of "$all")
    docker network disconnect "$run" "$run-$cut"
    wait_for 5 "writes without the member cut off" almadia_at "$(others "$cut")" --timeout 1s put cut "$cut"
    say "leader $cut cut off: a write on the others after $waited ms"
    docker network connect --alias "almadia-$cut.$peers" "$run" "$run-$cut"
    wait_for 30 "the member cut off back" caught_up "$all"
}

# M1.10: the pod comes back with another address under its name.
row_other_address() {
    local member address number
    member=$(leader_of "$all")
    address=$(address_of "$member")
    pod_delete "$member"
    # Whatever way addresses are given out, by the next or the lowest free one: somebody else has the old one, or it does not come back yet.
    for number in 1 2 3 4; do
        docker run --detach --name "$run-squatter-$number" --label "$run" --network "$run" --stop-signal SIGKILL "$client_image" sleep 3600 >/dev/null
        if [ "$(address_of "squatter-$number")" = "$address" ]; then break; fi
    done
    pod_start "$member"
    [ "$(address_of "$member")" != "$address" ] || retryable "the engine gave the same address again"
    wait_for 30 "member $member with another address" caught_up "$all"
    say "member $member has another address than $address: caught up $waited ms after its start"
    docker rm --force $(seq -f "$run-squatter-%g" "$number") >/dev/null
}
address_of() { docker inspect --format "{{(index .NetworkSettings.Networks \"$run\").IPAddress}}" "$run-$1"; }

# Every process killed at the same time: what was acknowledged is there, and no number goes back.
row_all_killed() {
    check "$all" || failed "the client's check before"
    local old_term=$term old_index=$index
    almadia_at "$all" put kept "before the end" >/dev/null
    docker kill "$run-0" "$run-1" "$run-2" >/dev/null
    docker start "$run-0" "$run-2" >/dev/null
    wait_for 30 "a leader of two" almadia_at "0 2" --timeout 1s put after x
    say "all killed, two started: a write after $waited ms"
    must_hold "0 2" "before the end" kept
    docker start "$run-1" >/dev/null
    wait_for 30 "all three" caught_up "$all"
    check "$all" || failed "the client's check after"
    [ "$term" -ge "$old_term" ] && [ "$index" -gt "$old_index" ] || fail "term $old_term, index $old_index; now $term, $index"
}

# M6: every pod deleted at the same time, as `kubectl delete pod` does, and made anew on its volume: the data is there, and the logs are one.
row_all_deleted() {
    almadia_at "$all" put kept "before the deletion" >/dev/null
    docker stop --time 10 "$run-0" "$run-1" "$run-2" >/dev/null
    make_anew
    say "all pods deleted: three that are caught up $waited ms after they were made anew"
    must_hold "$all" "before the deletion" kept
    almadia_at "$all" log --compare >"$work/compared" || { cat "$work/compared" >&2; fail "the logs differ"; }
}

# All pods, killed where they still run, made again on their volumes with what `arguments` says now.
make_anew() {
    local number
    docker rm --force "$run-0" "$run-1" "$run-2" >/dev/null
    for number in $all; do pod_start "$number"; done
    wait_for 30 "three pods made anew" caught_up "$all"
}

# M5.3: SIGTERM to a leader.
row_graceful_stop() {
    local member begin took
    member=$(leader_of "$all")
    begin=$(date +%s%3N)
    docker stop --time 10 "$run-$member" >/dev/null
    took=$(($(date +%s%3N) - begin))
    [ "$(docker inspect --format '{{.State.ExitCode}}' "$run-$member")" = 0 ] || fail "exit code of a stopped leader: $(docker inspect --format '{{.State.ExitCode}}' "$run-$member")"
    almadia_at "$(others "$member")" --timeout 2s put stopped x >/dev/null || failed "no write after a leader was stopped"
    docker start "$run-$member" >/dev/null
    wait_for 30 "the stopped member back" caught_up "$all"
    say "leader $member stopped in $took ms with exit code 0"
}

# A lost disk heals unattended: the pod comes back empty and is a voter again.
row_lost_disk() {
    local member
    member=$(leader_of "$all")
    pod_delete "$member"
    wipe "$member"
    pod_start "$member"
    wait_for 30 "member $member with an empty disk" caught_up "$all"
    local healed=$waited
    wait_for 5 "three voters" voters_are "$all" 3
    say "member $member lost its disk: a voter again $healed ms after its start, nothing typed"
    check "$all" || failed "the client's check"
}

# The same with a million keys, within two minutes; they stay, and the next row begins with empty volumes. Half of the disk's and the network's work is a snapshot: the log reaches not so far back.
row_lost_disk_million() {
    local member count
    almadia_at "$all" bench put --keys 1000000 --value-bytes 100 --clients 64 --duration 1s >"$work/bench" || { cat "$work/bench" >&2; fail "the keys could not be laid out"; }
    count=$(almadia_at "$all" --timeout 30s get --prefix almadia-bench --count)
    [ "$count" -ge 1000000 ] || fail "$count keys instead of a million"
    member=$(leader_of "$all")
    pod_delete "$member"
    wipe "$member"
    pod_start "$member"
    wait_for 120 "member $member with an empty disk and a million keys to come" caught_up "$all"
    local healed=$waited
    wait_for 5 "three voters" voters_are "$all" 3
    [ "$(almadia_at "$member" --timeout 30s get --prefix almadia-bench --count --serializable)" = "$count" ] || fail "member $member does not hold all keys"
    say "member $member lost its disk: a voter again with $count keys $healed ms after its start"
}

# An empty member under an old name while the majority is lost waits: it never founds a second cluster, nor gives the others a vote.
row_no_quorum_no_founding() {
    pod_delete 1
    pod_delete 2
    wipe 2
    pod_start 2
    # Long enough for a founding, which takes a second or two.
    if almadia_at "0 2" --timeout 8s put lost x >/dev/null 2>&1; then fail "one member with its disk and an empty one made a majority"; fi
    [ "$(docker inspect --format '{{.State.Running}}' "$run-2")" = true ] || fail "the empty member has ended instead of waiting"
    pod_start 1
    wait_for 30 "the cluster whole again" caught_up "$all"
    wait_for 5 "three voters" voters_are "$all" 3
    say "one with its disk and one empty waited; whole $waited ms after the third came back"
}

# The volumes of a majority are gone for good: docs/operating/disaster-recovery.md, step by step. What the member that is left
# has goes into a new volume of the first one, which leads alone; the others come to it empty, by themselves.
row_lost_quorum() {
    local number begin=$SECONDS
    almadia_at "$all" put kept "before the loss" >/dev/null
    for number in 0 2; do
        docker rm --force "$run-$number" >/dev/null
        wipe "$number"
    done
    # 1. What is left.
    almadia_at 1 snapshot save /tmp/saved.db >/dev/null || failed "the member that is left saves nothing"
    # 2. Nobody runs, and the first member has a new volume; made with the server's image, since that gives it its owner, as fsGroup does.
    pod_delete 1
    pod_create 0
    docker rm "$run-0" >/dev/null
    # 3. A pod that restores into it.
    docker run --detach --name "$run-restore" --label "$run" --stop-signal SIGKILL --volume "$run-0:/var/lib/almadia" "$client_image" sleep 3600 >/dev/null
    client cat /tmp/saved.db | docker exec --interactive "$run-restore" sh -c 'cat >/var/lib/almadia/saved.db'
    docker exec --workdir /var/lib/almadia "$run-restore" almadia snapshot restore saved.db --data-dir data --name almadia-0 \
        --initial-cluster "almadia-0=http://almadia-0.$peers:2380" --initial-cluster-token test/almadia >/dev/null || fail "the restore"
    docker rm --force "$run-restore" >/dev/null
    # 4. The first member alone, looked at.
    set_size 1
    pod_start 0
    wait_for 30 "the first member alone" caught_up 0
    must_hold 0 "before the loss" kept
    # 5. Only now the volume that was left is given up, and the others come.
    wipe 1
    set_size 3
    pod_start 1
    pod_start 2
    wait_for 30 "three members again" caught_up "$all"
    wait_for 5 "three voters" voters_are "$all" 3
    must_hold 2 "before the loss" kept --serializable
    say "two volumes lost for good: three members with what the third had, $((SECONDS - begin)) s later"
}

# M5.6: 3, 5, 3 by the wished size alone, under load; the first three are never restarted.
row_scale() {
    local before number
    before=$(docker inspect --format '{{.State.StartedAt}}' "$run-0" "$run-1" "$run-2")
    load_start "$all"
    set_size 5
    pod_start 3
    pod_start 4
    wait_for 60 "five voters" voters_are "$all" 5
    say "3 to 5: five voters after $waited ms"
    set_size 3
    wait_for 60 "three voters" voters_are "$all" 3
    say "5 to 3: three voters after $waited ms, before a pod was stopped"
    for number in 4 3; do
        docker stop --time 10 "$run-$number" >/dev/null
        docker rm "$run-$number" >/dev/null
        wipe "$number"
    done
    load_stop "$all"
    [ "$before" = "$(docker inspect --format '{{.State.StartedAt}}' "$run-0" "$run-1" "$run-2")" ] || fail "a member was restarted by the change of size"
    wait_for 10 "three healthy members" caught_up "$all"
}

# A rolling update from the highest ordinal: each is deleted and made anew when the one before it is ready.
row_roll() {
    local number
    load_start "$all"
    for number in 2 1 0; do
        pod_delete "$number"
        pod_start "$number"
        wait_for 30 "member $number ready" is_ready "$number"
        wait_for 30 "member $number caught up" caught_up "$all"
    done
    load_stop "$all"
    check "$all" || failed "the client's check"
}

# C25, M5.3: a rolling restart of five. Writes never stop for more than 300 ms, and nobody becomes leader but for a leader that was
# itself restarted: each of those costs one term, handed over, and nothing else one.
row_roll_five() {
    local number five="0 1 2 3 4" term_before term_after handed_over=0
    set_size 5
    pod_start 3
    pod_start 4
    wait_for 60 "five voters" voters_are "$five" 5
    wait_for 30 "five caught up" caught_up "$five"
    term_before=$(term_of "$five")
    load_start "$five"
    for number in 4 3 2 1 0; do
        if [ "$(leader_of "$five")" = "$number" ]; then handed_over=$((handed_over + 1)); fi
        pod_delete "$number"
        pod_start "$number"
        wait_for 30 "member $number ready" is_ready "$number"
        wait_for 30 "member $number caught up" caught_up "$five"
    done
    load_stop "$five" 300
    term_after=$(term_of "$five")
    say "five rolled: $handed_over leaders restarted, terms $term_before to $term_after"
    # A stalled machine makes heartbeats miss their deadline.
    [ "$((term_after - term_before))" -le "$handed_over" ] || retryable "an election that no restart of a leader explains"
    set_size 3
    wait_for 60 "three voters" voters_are "$all" 3
    for number in 4 3; do
        docker stop --time 10 "$run-$number" >/dev/null
        docker rm "$run-$number" >/dev/null
        wipe "$number"
    done
}

# docs/learn/lab.md, part 5: the laboratory of its own is there, its commands do what the page says, and it takes all away.
row_lab() {
    local lab pid
    ALMADIA=$almadia scripts/containers/lab.sh >"$work/lab" 2>&1 &
    pid=$!
    wait_for 90 "the laboratory" grep -q "takes it all away" "$work/lab"
    lab=$(sed -n 's/^  export ALMADIA_ENDPOINTS=//p' "$work/lab")
    in_lab() { docker exec --env "ALMADIA_ENDPOINTS=$lab" almadia-lab-client almadia "$@"; }
    in_lab status >"$work/lab-status" || fail "almadia status in the laboratory"
    [ "$(running_members <"$work/lab-status")" = 3 ] || { cat "$work/lab-status" >&2; fail "not three members in the laboratory"; }
    docker network disconnect almadia-lab almadia-lab-0
    wait_for 10 "a write in the laboratory without the member cut off" in_lab --timeout 2s put lab x
    docker network connect --alias "almadia-0.$peers" almadia-lab almadia-lab-0
    wait_for 30 "the member cut off back in the laboratory" lab_is_whole
    kill -TERM "$pid"
    wait "$pid" || true
    [ -z "$(docker ps --all --quiet --filter label=almadia-lab)$(docker volume ls --quiet --filter name=^almadia-lab-)" ] || fail "the laboratory has left something behind"
}

lab_is_whole() { in_lab --timeout 2s status && [ "$(in_lab --timeout 2s status 2>/dev/null | running_members)" = 3 ]; }

# Counts the members that lead or follow in what `almadia status` prints. Its lines on slow requests may speak of leaders, too.
running_members() { grep -v 'slow request' | grep -cE '  (leader|follower)  '; }

# M2 (c): `helm test` as the chart renders it. In the lab all seven tests and the two disturbances that take no rights; with default
# values, on members without fault injection, the tests that disturb nobody. The client's image holds the suite, too.
row_acceptance() {
    local kept=("${arguments[@]}")
    helm_test lab 9 "P3:DiscoPerdido P4:Escalado P5:DiscoLleno"
    mapfile -t arguments < <(chart_arguments default)
    make_anew
    helm_test default 4 "T3:FalloAnteriorElegirNuevoLider T5:AcuerdoAPesarDeDesconexionesDeSeguidor_ T5:SinAcuerdoPorFallos_"
    almadia_at "$all" verify --only T2 >"$work/verify" || { cat "$work/verify" >&2; fail "the acceptance suite in the client's image"; }
    arguments=("${kept[@]}")
    make_anew
}

# helm_test VALUES PASSED "LEFT-OUT…": the suite's pod for those values ends with 0; so many tests pass, these are left out. The other pod of
# `helm test`, the client's check, runs in any_order and tls.
helm_test() {
    local golden=deploy/chart/golden/$1.yaml name
    run_pod "$golden" almadia-verify >"$work/test" 2>&1 || { cat "$work/test" >&2; fail "helm test ($1): the acceptance suite"; }
    [ "$(tail -n 1 "$work/test")" = PASS ] || { cat "$work/test" >&2; fail "helm test ($1) does not end with PASS"; }
    [ "$(grep -c 'Superado$' "$work/test")" = "$2" ] || { cat "$work/test" >&2; fail "helm test ($1): not $2 tests have passed"; }
    for name in $3; do
        grep -q "$name.*OMITIDA" "$work/test" || { cat "$work/test" >&2; fail "helm test ($1) does not say that it leaves out $name"; }
    done
    say "helm test ($1): $2 tests passed, $(wc -w <<<"$3") left out"
}

# D26: the client's image has etcdctl too, and it is served.
row_etcdctl() {
    if [ -z "$etcdctl" ]; then say "SKIPPED: there is no etcdctl in the client's image"; return 0; fi
    in_etcdctl() { client etcdctl --endpoints "$(urls $all)" "$@"; }
    in_etcdctl endpoint health >"$work/health" 2>&1 || { cat "$work/health" >&2; fail "etcdctl endpoint health"; }
    [ "$(grep -c 'is healthy' "$work/health")" = 3 ] || { cat "$work/health" >&2; fail "not three healthy members"; }
    in_etcdctl put from etcdctl >/dev/null
    [ "$(almadia_at "$all" get from)" = etcdctl ] || fail "what etcdctl has written is not there"
    almadia_at "$all" put from almadia >/dev/null
    [ "$(in_etcdctl get from --print-value-only)" = almadia ] || fail "etcdctl does not see what almadia has written"
}

# M4.3: the images are pushed to a registry, and what is pulled from it are those.
row_registry() {
    if ! (need_packages docker-registry=docker-registry); then say "SKIPPED: there is no registry to push to"; return 0; fi
    # In a shell of its own, which ends the registry whatever happens.
    (
        port=$(python3 scripts/lib/ports.py 1)
        printf 'version: 0.1\nstorage: { filesystem: { rootdirectory: %s/registry } }\nhttp: { addr: "127.0.0.1:%s" }\n' "$work" "$port" >"$work/registry.yaml"
        docker-registry serve "$work/registry.yaml" >"$work/registry.log" 2>&1 &
        registry=$!
        trap 'kill "$registry"; wait "$registry" || true' EXIT
        wait_for 10 "the registry" python3 -c "import socket; socket.create_connection(('127.0.0.1', $port))"
        # The script takes no dynamic program; what is in the image is no matter here.
        program=$almadia
        if ! is_static "$program"; then program=/bin/busybox; fi
        REGISTRY=localhost:$port TAG=pushed BINARY=$program ETCDCTL=none BASE=$run/base:test scripts/build-push.sh >"$work/pushed" 2>&1 || { cat "$work/pushed" "$work/registry.log" >&2; fail "build-push.sh"; }
        for name in server etcd client; do
            name=localhost:$port/almadia/$name:pushed
            pushed=$(docker image inspect --format '{{.Id}}' "$name")
            docker image rm "$name" >/dev/null
            docker pull --quiet "$name" >/dev/null || fail "$name cannot be pulled"
            [ "$(docker image inspect --format '{{.Id}}' "$name")" = "$pushed" ] || fail "$name is another image than the one pushed"
            docker image rm "$name" >/dev/null
        done
    )
}

# Another cluster, from empty volumes, with certificates for clients and members where the chart mounts their Secrets.
row_tls() {
    local number kept=("${arguments[@]}")
    for number in $all; do
        pod_delete "$number"
        wipe "$number"
    done
    make_certificates
    mapfile -t arguments < <(chart_arguments tls)
    peers=$whole_domain scheme=https
    client_environment=(--env ETCDCTL_CACERT=/pki/ca.crt --env ETCDCTL_CERT=/pki/user.crt --env ETCDCTL_KEY=/pki/user.key)
    for number in $all; do pod_start "$number"; done
    wait_for 30 "a cluster with certificates" caught_up "$all"
    check "$all" || failed "the client's check with a certificate"
    run_pod deploy/chart/golden/tls.yaml almadia-check >"$work/test" 2>&1 || { cat "$work/test" >&2; fail "helm test (tls): the client's check"; }
    client_environment=(--env ETCDCTL_CACERT=/pki/ca.crt)
    if almadia_at "$all" --timeout 2s put without certificate >/dev/null 2>&1; then fail "a client without a certificate was served"; fi
    client_environment=()
    scheme=http
    if almadia_at "$all" --timeout 2s put without tls >/dev/null 2>&1; then fail "a client without TLS was served"; fi
    say "members and clients with certificates; without one, nobody is served"
    for number in $all; do
        pod_delete "$number"
        wipe "$number"
    done
    peers=almadia-peers arguments=("${kept[@]}")
    for number in $all; do pod_start "$number"; done
    wait_for 30 "a cluster without certificates again" caught_up "$all"
}

# make_certificates: an authority, and what the Secrets of the chart hold: tls.crt and tls.key for both sides.
make_certificates() {
    local pki=$work/pki
    rm -rf "${pki:?}"/*
    "$almadia" cert ca --dir "$pki"
    # Names one by one: for a wildcard, a member looks up the name of the address that comes in, and an engine gives that as its own.
    "$almadia" cert peer --dir "$pki" --file tls --host "almadia-0.$whole_domain,almadia-1.$whole_domain,almadia-2.$whole_domain,almadia"
    "$almadia" cert client --dir "$pki" --name user --file user
    chmod 644 "$pki"/*.key
} >/dev/null
