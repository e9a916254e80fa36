# Generated from chart/ with its default values. See docs/guides/beside-etcd.md.
---
# Source: almadia-beside-etcd/templates/follow.yaml
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: etcd-archive
  namespace: kube-system
  labels:
    app.kubernetes.io/instance: etcd-archive
    app.kubernetes.io/name: almadia-beside-etcd
spec:
  selector:
    matchLabels:
      app.kubernetes.io/instance: etcd-archive
      app.kubernetes.io/name: almadia-beside-etcd
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: etcd-archive
        app.kubernetes.io/name: almadia-beside-etcd
    spec:
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      automountServiceAccountToken: false
      enableServiceLinks: false
      nodeSelector: {"node-role.kubernetes.io/control-plane":""}
      tolerations: [{"effect":"NoSchedule","key":"node-role.kubernetes.io/control-plane","operator":"Exists"}]
      containers:
        - name: follow
          image: localhost/almadia/server:0.5.0
          imagePullPolicy: IfNotPresent
          args:
            - backup
            - follow
            - "/var/backups/etcd"
            - --keep-for=24h
            - "--max-size=25GiB"
            - "--exclude=/registry/events/"
            - "--exclude=/registry/leases/"
            - "--exclude=/registry/masterleases/"
          # Variables instead of flags, so that they also apply to the commands of `kubectl exec`.
          env:
            - { name: ALMADIA_ENDPOINTS, value: "https://127.0.0.1:2379" }
            - { name: ALMADIA_CACERT, value: "/etc/kubernetes/pki/etcd/ca.crt" }
            - { name: ALMADIA_CERT, value: "/etc/kubernetes/pki/etcd/healthcheck-client.crt" }
            - { name: ALMADIA_KEY, value: "/etc/kubernetes/pki/etcd/healthcheck-client.key" }
            - { name: XDG_STATE_HOME, value: /tmp }
            - { name: ALMADIA_MIN_FREE_SPACE, value: "16%" }
          workingDir: /tmp
          resources: {"limits":{"memory":"1Gi"},"requests":{"cpu":"50m","memory":"128Mi"}}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            # Only root can read kubeadm's keys.
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
            seccompProfile: { type: RuntimeDefault }
          volumeMounts:
            - { name: cacert, mountPath: "/etc/kubernetes/pki/etcd/ca.crt", readOnly: true }
            - { name: cert, mountPath: "/etc/kubernetes/pki/etcd/healthcheck-client.crt", readOnly: true }
            - { name: key, mountPath: "/etc/kubernetes/pki/etcd/healthcheck-client.key", readOnly: true }
            - { name: archive, mountPath: "/var/backups/etcd" }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: cacert, hostPath: { path: "/etc/kubernetes/pki/etcd/ca.crt", type: File } }
        - { name: cert, hostPath: { path: "/etc/kubernetes/pki/etcd/healthcheck-client.crt", type: File } }
        - { name: key, hostPath: { path: "/etc/kubernetes/pki/etcd/healthcheck-client.key", type: File } }
        - { name: archive, hostPath: { path: "/var/backups/etcd", type: DirectoryOrCreate } }
        - { name: tmp, emptyDir: {} }
