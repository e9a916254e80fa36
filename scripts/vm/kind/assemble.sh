#!/usr/bin/env bash
# Assembles what the lab would otherwise pull: kind's node image, the images of Kubernetes, a registry and a base image.
#
#   assemble.sh DEBIAN-ROOT ALMADIA OUT
#
# Hashing and unpacking are slow under emulation. Therefore no image contains a large binary: OUT/programs is mounted
# at /opt/programs in every node and in every pod.
set -euo pipefail
root=$1 almadia=$2 out=$3
cd "$(dirname "$0")/../../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
source scripts/kubernetes/lib.sh
kind_version=0.31.0 release=1.34.3
node=$work/node

copy_programs() {
    local kind name
    kind=$(conda_program kind "kubernetes-kind=$kind_version")
    link_release "$release" "$programs"
    find_containerd
    need_helm
    mkdir -p "$out/programs"
    cp -L "$programs"/* "$kind" "$helm" "$cni"/{ptp,host-local,loopback} "$root/usr/sbin/xtables-nft-multi" \
        "$root/bin/busybox" scripts/vm/kind/{Corefile,prepare-node.sh} "$out/programs/"
    cp "$almadia" "$out/programs/almadia"
    ln -s almadia "$out/programs/etcd"
    for name in ip{,6}tables{,-save,-restore}; do ln -s xtables-nft-multi "$out/programs/$name"; done
}

# compile FILE STATEMENTS: a static binary.
compile() { gcc -static -s -include unistd.h -x c -o "$1" - <<<"int main(int argc, char **argv) { $2 }"; }

# describe_image PATTERN ENTRYPOINT: prints the manifest entry for those of kubeadm's images that match.
describe_image() {
    jq -n --argjson entrypoint "$2" --arg layer "sha256:$(sha256sum <"$work/images/layer.tar" | cut -d' ' -f1)" \
        '{architecture: "amd64", os: "linux", rootfs: {type: "layers", diff_ids: [$layer]},
          config: {Env: ["PATH=/opt/programs"], Entrypoint: $entrypoint}}' >"$work/images/$1.json"
    "$programs/kubeadm" config images list --kubernetes-version "v$release" | grep "/$1" |
        jq -nR --arg config "$1.json" '{Config: $config, RepoTags: [inputs], Layers: ["layer.tar"]}'
}

make_kubernetes_images() {
    mkdir -p "$work/images" "$work/layer/usr/local"
    compile "$work/layer/pause" 'for (;;) pause();'
    ln -s /opt/programs "$work/layer/usr/local/bin"
    tar -C "$work/layer" -cf "$work/images/layer.tar" .
    {
        describe_image pause '["/pause"]'
        describe_image kube- null
        describe_image etcd null
        # The shell discards the arguments: conda-forge's CoreDNS is too old for kubeadm's Corefile.
        describe_image coredns '["busybox", "sh", "-c", "exec coredns -conf /opt/programs/Corefile", "sh"]'
    } | jq -s . >"$work/images/manifest.json"
    tar -C "$work/images" -cf "$out/programs/images.tar" .
}

# Debian, with the entry point, the units and the containerd configuration from kind's source.
make_node_image() {
    local source pause units=$node/etc/systemd/system
    source=$(go mod download -json "sigs.k8s.io/kind@v$kind_version" | jq -er .Dir) || unavailable "Go cannot download kind's source"
    mkdir -p "$node"/{etc/kubernetes/manifests,kind/manifests,opt/cni}
    tar -C "$root" -c --exclude={'./usr/bin/'{docker*,containerd*,ctr},'./usr/sbin/docker*','./usr/share/'{doc,locale,man}} \
        --exclude={./boot,./usr/lib/modules,./var/cache,./var/lib/{apt,dpkg/info},'./dev/*','./etc/systemd/system/*',gconv} . | tar -C "$node" -x
    rm -r "$node"/usr/lib/systemd/system/{multi-user,timers}.target.wants
    cp -R --no-preserve=mode "$source/images/base/files/." "$node"
    chmod +x "$node"/{usr/local,kind}/bin/*
    ln -s /opt/programs/{containerd,containerd-shim-runc-v2,ctr} "$node/usr/local/bin/"
    ln -s /opt/programs/kube{adm,ctl,let} "$node/usr/bin/"
    ln -s /opt/programs "$node/opt/cni/bin"
    mkdir "$units/multi-user.target.wants"
    ln -s ../{containerd,kubelet}.service "$units/multi-user.target.wants/"
    printf '[Unit]\nAfter=containerd.service\n[Service]\nExecStartPre=/opt/programs/prepare-node.sh\n' >"$units/kubelet.service.d/20-prepare.conf"
    pause=$(jq -r '.[0].RepoTags[0]' "$work/images/manifest.json")
    sed -i "s#sandbox_image = .*#sandbox_image = \"$pause\"#" "$node/etc/containerd/config.toml"
    "$programs/ctr" oci spec | jq 'del(.process.rlimits) | .mounts += [$ARGS.positional[] | {source: ., destination: ., type: "bind", options: ["rbind", "ro"]}]' \
        --args /opt/programs /usr/lib/x86_64-linux-gnu /lib64/ld-linux-x86-64.so.2 >"$node/etc/containerd/cri-base.json"
    echo "v$release" >"$node/kind/version"
    print_storage >"$node/kind/manifests/default-storage.yaml"
    tar -C "$node" -cf "$out/node.tar" .
}

# One volume on each node, in place of kind's provisioner.
print_storage() {
    local name
    cat <<YAML
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: { name: standard, annotations: { storageclass.kubernetes.io/is-default-class: "true" } }
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
YAML
    for name in almadia-{control-plane,worker,worker2}; do
        cat <<YAML
---
apiVersion: v1
kind: PersistentVolume
metadata: { name: $name }
spec:
  storageClassName: standard
  capacity: { storage: 8Gi }
  accessModes: [ReadWriteOnce]
  hostPath: { path: /var/volume }
  nodeAffinity:
    required:
      nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/hostname, operator: In, values: [$name] }] }]
YAML
    done
}

make_lab_images() {
    mkdir -p "$work/base/bin"
    cp "$root/bin/busybox" "$work/base/bin/sh"
    ln -s sh "$work/base/bin/sleep"
    tar -C "$work/base" -cf "$out/base.tar" .
    carry "$root/usr/bin/docker-registry" registry "$work/base/usr/local"
    echo '{ version: 0.1, storage: { filesystem: { rootdirectory: /data } }, http: { addr: ":5000" } }' >"$work/base/registry.yaml"
    tar -C "$work/base" -cf "$out/registry.tar" .
    compile "$out/launcher" 'return execv("/opt/programs/almadia", argv);'
}

# The scripts are unchanged. The cluster loses two workers, and gets its pod network from prepare-node.sh.
copy_checkout() {
    mkdir "$out/checkout"
    cp -R Cargo.toml LICENSE deploy scripts "$out/checkout/"
    awk '/role: worker/ && ++workers > 2 { next }
        { print }
        /role:/ { print "    extraMounts: [{ hostPath: /payload/programs, containerPath: /opt/programs, readOnly: true }]" }
        END { print "networking: { disableDefaultCNI: true }" }' deploy/kind/cluster.yaml >"$out/checkout/deploy/kind/cluster.yaml"
}

need_packages gcc=gcc jq=jq readelf=binutils
copy_programs
make_kubernetes_images
make_node_image
make_lab_images
copy_checkout
