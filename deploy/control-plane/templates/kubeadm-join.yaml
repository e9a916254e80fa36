apiVersion: kubeadm.k8s.io/v1beta4
kind: JoinConfiguration
nodeRegistration:
  name: "@name"
  kubeletExtraArgs: [{ name: node-ip, value: "@address" }]
controlPlane:
  localAPIEndpoint: { advertiseAddress: "@address" }
# A token would expire within a day, long before a master is replaced.
discovery:
  file: { kubeConfigPath: /etc/kubernetes/admin.conf }
