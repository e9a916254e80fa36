#!/usr/bin/env bash
# The chart: helm's lint, every value set of deploy/chart/golden rendered as its golden file says, every rendered object fit for
# Kubernetes' own schemas, wrong values refused in words, README and plain manifests as
# the chart makes them. UPDATE=1 rewrites golden files, README and plain manifests instead of comparing. Needs Go (for helm) and
# Python; exit code 3 where they cannot be had.
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/lib/tools.sh
need_packages diff=diffutils
need_helm
need_schemas

chart=deploy/chart
# Of the golden files.
releases=(1.34)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
fail() { echo "chart: $*" >&2; exit 1; }

render() { "$helm" template almadia "$chart" --namespace default --kube-version 1.34.0 "$@"; }

# same FILE NEW: FILE is what the chart makes now, or becomes it.
same() {
    if [ "${UPDATE:-0}" = 1 ]; then cp "$2" "$1"; return 0; fi
    diff -u "$1" "$2" || fail "$1 is not what the chart makes; look at the difference, then UPDATE=1 scripts/chart/check.sh"
}

# Nobody says which template is rendered first, and each may need a value that bitnami/etcd calls otherwise.
for file in "$chart"/templates/*.yaml "$chart"/templates/tests/*.yaml "$chart/templates/NOTES.txt"; do
    [[ $(head -n 1 "$file") == '{{- include "almadia.values" . '* ]] || fail "$file does not begin with {{- include \"almadia.values\" . }}"
done

helms=("$helm")
if helm4=$(find_helm4); then helms+=("$helm4"); else echo "chart: Helm 4 is NOT tried"; fi
for one in "${helms[@]}"; do
    for values in "$chart"/golden/*.values.yaml; do
        "$one" lint --strict "$chart" -f "$values" >"$work/lint" 2>&1 || { cat "$work/lint" >&2; fail "$one lint $values"; }
    done
    for release in 1.{28..37}; do
        helm=$one render -f "$chart/golden/production.values.yaml" --kube-version "$release.0" |
            "$python" scripts/chart/objects.py validate "Helm $("$one" version --short)" "$release"
    done
done

# `helm upgrade --reuse-values` from the first release has none of the newer defaults.
render --set backup=null,leaderPriority=null,readReplicas=null,recovery=null,restore=null,s3=null,witness=null,auth.rbac=null,extraObjects=null,guardQuorum=null,tls.days=null | cmp - <(render) || fail "earlier values render otherwise"
render --set replicaCount=null --show-only templates/statefulset.yaml >"$work/unscaled"
if grep -q 'replicas:' "$work/unscaled"; then fail "replicaCount null sets replicas"; fi
render --set backup.enabled=true,disasterRecovery.enabled=false,disasterRecovery.cronjob.snapshotHistoryLimit=1,disasterRecovery.pvc.subPath=a |
    cmp - <(render --set backup.enabled=true) || fail "disasterRecovery has an effect while it is off"
for store in http://store=80 https://store:9000/s3=9000; do
    render --set "networkPolicy.egress=true,s3.endpoint=${store%=*}" --show-only templates/networkpolicy.yaml >"$work/policy"
    grep -qF "{ port: ${store#*=} }" "$work/policy" || fail "jobs cannot reach ${store%=*}"
done
for tracing in 'extraArgs={--distributed-tracing-address=otel:14317}' 'extraArgs={--experimental-distributed-tracing-address=https://otel:14317/}' \
    'extraEnvVars[0].name=ETCD_DISTRIBUTED_TRACING_ADDRESS,extraEnvVars[0].value=otel:14317'; do
    render --set "networkPolicy.egress=true,$tracing" --show-only templates/networkpolicy.yaml >"$work/policy"
    grep -qF "{ port: 14317 }" "$work/policy" || fail "members cannot reach the collector of $tracing"
done
render --set networkPolicy.egress=true,openshift.enabled=true --show-only templates/networkpolicy.yaml >"$work/policy"
grep -qF "{ port: 5353, protocol: UDP }" "$work/policy" || fail "members cannot reach OpenShift's DNS"
render --set backup.enabled=true,backup.to=s3://a,s3.virtualHostedStyle=true | tr -d ' "\n' >"$work/virtual"
grep -qE 'name:AWS_VIRTUAL_HOSTED_STYLE_REQUEST,?value:true' "$work/virtual" || fail "s3.virtualHostedStyle has no effect"
for read_only in false true; do
    render --set "restore.existingClaim=old,restore.readOnlyClaim=$read_only" --show-only templates/statefulset.yaml | tr -d ' "\n' >"$work/claim"
    grep -qE "claimName:old,?readOnly:$read_only" "$work/claim" || fail "the claim of a restore is not readOnly=$read_only"
    grep -qE "name:backups,?readOnly:true" "$work/claim" || fail "a restore can write to its claim"
done
# Without a quorum no pod is ready, so a changed pod template would never roll out.
render --set recovery.survivor=almadia-1@5c1f0e6d2a9b7733 | diff <(render) - | grep '^[<>]' | grep -v '^> *#' >"$work/survivor" || true
[ "$(tr -d ' "' <"$work/survivor")" = ">force-new-cluster-from:almadia-1@5c1f0e6d2a9b7733" ] || fail "recovery.survivor changes: $(cat "$work/survivor")"

# Read replicas restart no voter, and inherit no setting that only voters can have.
voters() { render --set tls.selfSigned=true --show-only templates/statefulset.yaml "$@"; }
voters --set readReplicas.enabled=true | cmp - <(voters) || fail "readReplicas changes the voters"
replicas() { render --set readReplicas.enabled=true --show-only templates/read-replicas.yaml "$@"; }
replicas --set 'raft.targetSize=file,replicaCount=5,restore.from=s3://a,witness.url=s3://a/b,leaderService.enabled=true,leaderPriority={1},service.type=NodePort,service.nodePort=30000' |
    cmp - <(replicas --set raft.targetSize=fixed) || fail "read replicas inherit a setting of the voters"

# A witness in a bucket, beside a restore from another one. golden/pair.yaml has a witness in etcd.
render --set replicaCount=2,networkPolicy.egress=true,restore.from=s3://a,s3.caSecret=backup-ca \
    --set witness.url=s3://b/c,witness.existingSecret=keys,witness.caSecret=ca,witness.s3.endpoint=https://store:8333 >"$work/bucket"
"$python" scripts/chart/objects.py validate "a witness in S3" "${releases[@]}" <"$work/bucket"
for text in --witness=s3://b/c "name: keys" "value: https://store:8333" "value: /etc/almadia/witness/ca/ca.crt" "secretName: ca" "{ port: 8333 }"; do
    grep -qF -- "$text" "$work/bucket" || fail "a witness in S3 lacks $text"
done
render --set witness.url=etcd://almadia.central.svc:2379/a >/dev/null || fail "a release of the same name in another namespace is refused as the witness"

# restore_over READY PLACE: an upgrade of a release that was restored from s3://a. `_live` stands in for the cluster.
restore_over() {
    local pod='{"initContainers": [{"name": "restore", "args": ["backup", "restore", "s3://a"]}]}'
    render --skip-schema-validation --set "restore.from=$2" >"$work/over" 2>&1 \
        --set-json "_live={\"metadata\": {\"name\": \"almadia\"}, \"status\": {\"readyReplicas\": $1}, \"spec\": {\"replicas\": 3, \"template\": {\"spec\": $pod}}}"
}
restore_over 3 s3://a && restore_over 0 s3://b || fail "$(cat "$work/over")"
! restore_over 3 s3://b && grep -q "is running and has data" "$work/over" || fail "another backup is accepted for a running release"
! restore_over 3 s3://a,restore.toRevision=5 && grep -q "is running and has data" "$work/over" || fail "another point is accepted for a running release"

count=0
for values in "$chart"/golden/*.values.yaml; do
    name=$(basename "$values" .values.yaml)
    render -f "$values" >"$work/$name.yaml" || fail "$name: does not render"
    "$python" scripts/chart/objects.py validate "$name" "${releases[@]}" <"$work/$name.yaml"
    same "$chart/golden/$name.yaml" "$work/$name.yaml"
    count=$((count + 1))
done
[ "$count" -gt 0 ] || fail "no value sets in $chart/golden"

# As a dependency with a condition, in a version with build metadata, and with labels that the chart has too.
"$helm" package "$chart" --version "1.0.0+$(printf '%048d' 0).1" --app-version 1.0.0+1 --destination "$work/parent/charts" >/dev/null
printf 'apiVersion: v2\nname: parent\nversion: 1.0.0\ndependencies: [{ name: almadia, version: "*", condition: almadia.enabled }]\n' >"$work/parent/Chart.yaml"
cat >"$work/parent/values.yaml" <<'YAML'
almadia:
  enabled: true
  commonLabels: { app.kubernetes.io/managed-by: flux, app.kubernetes.io/component: store, team: a }
  monitoring: { serviceMonitor: { enabled: true, labels: { team: b } } }
YAML
chart=$work/parent render | "$python" scripts/chart/objects.py validate parent "${releases[@]}"

# In bitnami/etcd's place, values that rely on its drawn password must not give an open store.
printf 'apiVersion: v2\nname: parent\nversion: 1.0.0\ndependencies: [{ name: almadia, version: "*", alias: etcd }]\n' >"$work/parent/Chart.yaml"
echo 'etcd: { disasterRecovery: { enabled: true } }' >"$work/parent/values.yaml"
aliased() { chart=$work/parent render "$@" >"$work/aliased" 2>&1; }
! aliased && grep -q "to run without authentication" "$work/aliased" || fail "a dependency is silently open"
for choice in create=false existingSecret=root; do
    aliased --set "etcd.auth.rbac.$choice" && grep -q "kind: CronJob" "$work/aliased" || fail "no backups with $choice: $(cat "$work/aliased")"
done

# helm renders the notes for a cluster only; in a copy of the chart they are an object like the others.
cp -r "$chart" "$work/noted"
cp "$chart/templates/NOTES.txt" "$work/noted/notes"
printf 'apiVersion: v1\nkind: ConfigMap\nmetadata: { name: notes }\ndata:\n  notes: {{ tpl (.Files.Get "notes") . | toJson }}\n' >"$work/noted/templates/notes.yaml"
notes() { "$helm" template almadia "$work/noted" --kube-version 1.34.0 --show-only templates/notes.yaml "$@" >"$work/notes" || fail "NOTES.txt does not render"; }
noted() { grep -qF -- "$1" "$work/notes" || { cat "$work/notes" >&2; fail "NOTES.txt does not say \"$1\""; }; }
notes
noted "http://almadia.default.svc:2379"
notes --set replicaCount=2 --set persistence.enabled=false --set faultInjection.enabled=true
noted "members tolerate no more failures"
noted "persistence is disabled"
noted "fault injection is enabled"
notes -f "$chart/golden/pair.values.yaml"
noted "new writes have only one copy"
notes --set witness.url=s3://a/b
noted "the witness is used only with replicaCount=2"
notes --set containerPorts.client=12379
noted "status --cluster --endpoints http://127.0.0.1:12379"
notes --set replicaCount=1 --set tls.client.existingSecret=store
noted "a single-member cluster"
noted "set toolbox.enabled"
notes --set raft.targetSize=file
noted "Before scaling down"
notes -f "$chart/golden/parent.values.yaml"
noted "podSecurityContext.runAsUser=1001"
notes -f "$chart/golden/bitnami.values.yaml"
noted "are ignored: auth.rbac.allowNoneAuthentication, defrag, initialClusterState, initialClusterToken, pdb.minAvailable, removeMemberOnContainerTermination, "

refused=0
while IFS=$'\t' read -r arguments words; do
    case $arguments in "" | "#"*) continue ;; esac
    read -r -a list <<<"$arguments"
    if render "${list[@]}" >"$work/refused" 2>&1; then fail "not refused: $arguments"; fi
    grep -qF -- "$words" "$work/refused" || { cat "$work/refused" >&2; fail "refused without saying \"$words\": $arguments"; }
    refused=$((refused + 1))
done <scripts/chart/refused.txt
[ "$refused" -gt 0 ] || fail "no wrong values were tried"

cp "$chart/README.md" "$work/README.md"
"$python" scripts/chart/readme.py "$chart" "$work/README.md"
same "$chart/README.md" "$work/README.md"

mkdir "$work/plain"
render --set toolbox.enabled=true | "$python" scripts/chart/objects.py plain "$work/plain"
for file in "$work"/plain/*.yaml; do
    "$python" scripts/chart/objects.py validate "$(basename "$file")" "${releases[@]}" <"$file"
    same "deploy/kubernetes/$(basename "$file")" "$file"
done

# The chart that archives the etcd of a kubeadm control plane, and its plain manifest.
beside() { "$helm" template etcd-archive deploy/beside-etcd/chart --namespace kube-system "$@"; }
"$helm" lint --strict deploy/beside-etcd/chart >"$work/lint" 2>&1 || fail "$(cat "$work/lint")"
{ echo "# Generated from chart/ with its default values. See docs/guides/beside-etcd.md."; beside; } >"$work/kubeadm.yaml"
"$python" scripts/chart/objects.py validate kubeadm.yaml "${releases[@]}" <"$work/kubeadm.yaml"
same deploy/beside-etcd/kubeadm.yaml "$work/kubeadm.yaml"
beside --set 'to=s3://a/b,existingSecret=s3,recipients={age1a},metricsAddress=:9479' |
    "$python" scripts/chart/objects.py validate "beside etcd, with S3" "${releases[@]}"
! beside --set to=backups >"$work/refused" 2>&1 && grep -q "absolute path" "$work/refused" || fail "a relative directory is accepted"

echo "chart: $count value sets rendered, $refused wrong values refused"
