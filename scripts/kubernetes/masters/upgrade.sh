# The drills of `masters.sh --upgrade`: a kubeadm upgrade that fails and rolls back, and one that succeeds. Sourced, never run.
# shellcheck shell=bash disable=SC2154,SC2016 # masters.sh sets the variables, and single-quoted commands run on a master.

# The same binary under the next patch version, so that kubeadm replaces the image.
next_tag=${tag%.*}.$((${tag##*.} + 1))
real_etcd=$tools_cache/etcd/bin/etcd

new_release() { dirname "$(conda_program kubeadm "kubernetes-server=$upgrade_to")"; }
real_etcd_version() { "$real_etcd" --version | awk '/^etcd Version/ { print $3 }'; }

add_upgrade_images() {
    local release etcd_image
    release=$(new_release)
    add_kubernetes_images "$release" "$upgrade_to"
    docker tag "$store_image" "${store_image%:*}:$next_tag"
    scripts/fetch-etcd.sh "$tools_cache/etcd" >/dev/null
    etcd_image=localhost/real/etcd:$(real_etcd_version)
    import_program_image "$etcd_image" "$real_etcd"
    images+=("${store_image%:*}:$next_tag" "$etcd_image")
}

# install_new PROGRAM: on all machines. Running processes keep the old version until they restart.
install_new() { ln -sf "$(new_release)/$1" "$programs/"; }

# configure_image REPOSITORY TAG: changes the etcd image in kubeadm's stored configuration.
configure_image() {
    kubectl -n kube-system get configmap kubeadm-config -o yaml |
        sed -e "s#imageRepository: localhost/.*#imageRepository: $1#" -e "s/imageTag: .*/imageTag: $2/" | kubectl replace -f - >/dev/null
}

member_ids() { shell machine-1 'almadia member list -w simple' | cut -d, -f1 | sort; }
expect_image() { on "$1" grep -qx " *image: $2" /etc/kubernetes/manifests/etcd.yaml || fail "$1 does not run $2"; }

# A configuration that names etcd's own image, as after a migration that only edited the manifests.
drill_upgrade_rollback() {
    local ids log=$work/machine-1/rollback.log etcd_log=$work/machine-1/real-etcd.log upgrading
    ids=$(member_ids)
    install_new kubeadm
    configure_image localhost/real "$(real_etcd_version)"
    # With the default timeout, kubeadm waits more than 20 minutes before it rolls back.
    cat >"$work/upgrade.yaml" <<YAML
apiVersion: kubeadm.k8s.io/v1beta4
kind: UpgradeConfiguration
apply: { kubernetesVersion: v$upgrade_to, forceUpgrade: true, ignorePreflightErrors: [all], skipPhases: [addon] }
timeouts: { etcdAPICall: 5s }
YAML
    begin_load
    shell machine-1 "command kubeadm upgrade apply --config $work/upgrade.yaml" >"$log" 2>&1 &
    upgrading=$!
    # The kubelet deletes the pod's logs after the rollback.
    while kill -0 "$upgrading" 2>/dev/null; do
        grep -hs 'not a directory' "$work"/machine-1/log/pods/kube-system_etcd-*/etcd/*.log >>"$etcd_log" || true
        sleep 2
    done
    if wait "$upgrading"; then fail "kubeadm replaced Almadia with etcd"; fi
    grep -q 'rolled the state back to pre-upgrade state' "$log" || { tail "$log" >&2; fail "kubeadm did not roll back"; }
    [ -s "$etcd_log" ] || fail "etcd did not reject Almadia's data directory"
    settle
    end_load "kubeadm starts a real etcd, and rolls back"
    expect_image machine-1 "$store_image"
    [ "$(member_ids)" = "$ids" ] || fail "the rollback changed the members"
    configure_image "${store_image%/*}" "$tag"
}

runs_new_kubelet() { [ "$(kubectl get node "$1" -o jsonpath='{.status.nodeInfo.kubeletVersion}')" = "v$upgrade_to" ]; }

all_upgraded() {
    [ "$(kubectl -n kube-system get pods -l component=kube-apiserver -o jsonpath='{..spec.containers[*].image}' | grep -oF ":v$upgrade_to" | wc -l)" = 3 ]
}

drill_upgrade() {
    local ids machine name=upgrade-first begin=$SECONDS
    ids=$(member_ids)
    install_new kubeadm
    install_new kubelet
    step machine-1 upgrade-check
    step machine-1 upgrade-image "tag=$next_tag"
    begin_load
    for machine in "${masters[@]}"; do
        step "$machine" "$name"
        name=upgrade-other
        on "$machine" pkill -x kubelet
        # The new kubelet restarts the static pods, and a starting API server denies all requests.
        wait_for 120 "the new kubelet on $machine" runs_new_kubelet "$machine"
        settle
        expect_image "$machine" "${store_image%:*}:$next_tag"
    done
    wait_for 120 "three upgraded masters" all_upgraded
    end_load "kubeadm upgrade on all masters" "$upgrade_from to $upgrade_to in $((SECONDS - begin)) s"
    [ "$(member_ids)" = "$ids" ] || fail "the upgrade changed the members"
    roll_a_pod
    rm "$work/upgrade-pending"
}
