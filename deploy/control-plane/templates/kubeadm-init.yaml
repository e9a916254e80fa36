apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
nodeRegistration:
  name: "@name"
  # Else the kubelet may take the virtual IP for the machine's.
  kubeletExtraArgs: [{ name: node-ip, value: "@address" }]
localAPIEndpoint: { advertiseAddress: "@address" }
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: @kubernetes_version
controlPlaneEndpoint: "@virtual_ip:8443"
certificatesDir: @certificates
encryptionAlgorithm: ECDSA-P256
networking: { serviceSubnet: "@service_subnet", podSubnet: "@pod_subnet" }
apiServer:
  # The store through this machine's HAProxy.
  extraArgs: [{ name: etcd-servers, value: "https://127.0.0.1:2378" }]
# Prometheus scrapes these two, with TLS and a token.
controllerManager:
  extraArgs: [{ name: bind-address, value: 0.0.0.0 }]
scheduler:
  extraArgs: [{ name: bind-address, value: 0.0.0.0 }]
