#!/usr/bin/env bash
# Prepares a kind node before its kubelet starts: images, a volume and, in place of kindnet, a static pod network.
set -euo pipefail

if [ ! -d /var/volume ]; then
    ctr --namespace k8s.io images import --local /opt/programs/images.tar
    mkdir -m 777 /var/volume
fi

# The node with the address X.X.X.N has the pods 10.244.N.0/24.
address=$(ip -4 -brief address show eth0 | awk -F '[ /]+' '{ print $3 }')
for number in {2..6}; do
    if [ "$number" != "${address##*.}" ]; then ip route replace "10.244.$number.0/24" via "${address%.*}.$number"; fi
done
mkdir -p /etc/cni/net.d
cat >/etc/cni/net.d/pods.conflist <<JSON
{ "cniVersion": "1.0.0", "name": "pods", "plugins": [{ "type": "ptp", "ipam": {
    "type": "host-local", "dataDir": "/run/cni-ipam",
    "ranges": [[{ "subnet": "10.244.${address##*.}.0/24" }]], "routes": [{ "dst": "0.0.0.0/0" }]
} }] }
JSON
