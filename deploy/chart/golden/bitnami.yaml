---
# Source: almadia/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: almadia-etcd
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: etcd
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: etcd
      app.kubernetes.io/instance: almadia
      app.kubernetes.io/component: member
  policyTypes: [Ingress]
  ingress:
    # Peer traffic between members.
    - ports:
        - { port: 2390 }
        - { port: 9090 }
        - { port: 2379 }
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: etcd
              app.kubernetes.io/instance: almadia
              app.kubernetes.io/component: member
    - ports:
        - { port: 2379 }
      from:
        - podSelector:
            matchLabels:
              almadia-etcd-client: "true"
        - namespaceSelector:
            matchLabels:
              team: store
          podSelector:
            matchLabels:
              role: frontend
    - from:
      - namespaceSelector:
          matchLabels:
            kubernetes.io/metadata.name: monitoring
      ports:
      - port: 9090
---
# Source: almadia/templates/pdb.yaml
# Unlike minAvailable, maxUnavailable stays correct when the cluster is scaled.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: almadia-etcd
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: etcd
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: etcd
      app.kubernetes.io/instance: almadia
      app.kubernetes.io/component: member
---
# Source: almadia/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: almadia-etcd
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: etcd
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    team: store
# Pods that need the token request it in their own spec.
automountServiceAccountToken: false
---
# Source: almadia/templates/size.yaml
# Separate from the StatefulSet, so that a size change does not modify the pod template and restart every member.
apiVersion: v1
kind: ConfigMap
metadata:
  name: almadia-etcd-size
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: etcd
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
data:
  # Number of members that bootstrap the cluster; read only when a member starts without data.
  cluster-size: "3"
  # Target cluster size, for raft.targetSize: file.
  wished-size: "3"
---
# Source: almadia/templates/role.yaml
# The only API permissions of a member: reading the replica count of its own StatefulSet.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: almadia-etcd
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: etcd
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [almadia-etcd]
    verbs: [get, watch]
---
# Source: almadia/templates/rolebinding.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: almadia-etcd
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: etcd
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: almadia-etcd
subjects:
  - kind: ServiceAccount
    name: almadia-etcd
---
# Source: almadia/templates/service-peers.yaml
# DNS names of the members. They must resolve before the pods are ready, because readiness requires a bootstrapped cluster.
apiVersion: v1
kind: Service
metadata:
  name: almadia-etcd-peers
  labels:
    app.kubernetes.io/component: peers
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: etcd
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: etcd
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/component: member
  ports:
    - { name: peer, port: 2390, targetPort: peer }
    - { name: client, port: 2379, targetPort: client }
    - { name: metrics, port: 9090, targetPort: metrics }
---
# Source: almadia/templates/service.yaml
apiVersion: v1
kind: Service
metadata:
  name: almadia-etcd
  labels:
    app.kubernetes.io/component: client
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: etcd
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  type: LoadBalancer
  externalTrafficPolicy: "Local"
  loadBalancerSourceRanges: ["10.0.0.0/8"]
  selector:
    app.kubernetes.io/name: etcd
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/component: member
  ports:
    - name: client
      port: 2379
      targetPort: client
      nodePort: 30079
---
# Source: almadia/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: almadia-etcd
  labels:
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: etcd
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
  annotations:
    almadia/pod-checksum: sha256-83e1023d578151dd
spec:
  replicas: 3
  serviceName: almadia-etcd-peers
  podManagementPolicy: Parallel
  minReadySeconds: 5
  updateStrategy:
    type: RollingUpdate
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: etcd
      app.kubernetes.io/instance: almadia
      app.kubernetes.io/component: member
  template:
    metadata:
      labels:
        app.kubernetes.io/name: etcd
        app.kubernetes.io/instance: almadia
        app.kubernetes.io/component: member
      annotations:
        prometheus.io/port: "9090"
        prometheus.io/scrape: "true"
    spec:
      serviceAccountName: almadia-etcd
      automountServiceAccountToken: true
      # Otherwise a Service named almadia would add ALMADIA_… variables, which the server reads as settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      imagePullSecrets:
        - name: pull
      securityContext:
        fsGroup: 1001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: etcd
                  app.kubernetes.io/instance: almadia
                  app.kubernetes.io/component: member
      hostAliases: [{"hostnames":["old-etcd"],"ip":"10.0.0.7"}]
      schedulerName: "packer"
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app.kubernetes.io/instance: 'almadia'
          maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: DoNotSchedule
      containers:
        - name: almadia
          image: registry.example/almadia/server:0.5.0
          imagePullPolicy: IfNotPresent
          args:
            - server
            - --data-dir=/var/lib/almadia/data
            - --peer-port=2390
            - --target-size=statefulset
            - --initial-cluster-token=$(POD_NAMESPACE)/almadia-etcd
            - --election-timeout=1000
            - --heartbeat-interval=100
            - --listen-client-urls=https://[::]:2379
            - --listen-metrics-urls=http://[::]:9090
            - --log-level=warn
            - --log-format=console
            - --auto-compaction-mode=revision
            - --auto-compaction-retention=1000000
            - --cert-file=/etc/almadia/tls/client/cert.pem
            - --key-file=/etc/almadia/tls/client/key.pem
            - --trusted-ca-file=/etc/almadia/tls/client/ca.pem
            - --client-cert-auth
            - --peer-cert-file=/etc/almadia/tls/peer/cert.pem
            - --peer-key-file=/etc/almadia/tls/peer/key.pem
            - --peer-trusted-ca-file=/etc/almadia/tls/peer/ca.crt
            - --peer-client-cert-auth
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: ALMADIA_PEER_DOMAIN
              value: almadia-etcd-peers.$(POD_NAMESPACE).svc.cluster.local
            - name: ALMADIA_CLUSTER_SIZE
              valueFrom: { configMapKeyRef: { name: almadia-etcd-size, key: cluster-size } }
            - name: ALMADIA_FORCE_NEW_CLUSTER_FROM
              valueFrom: { configMapKeyRef: { name: almadia-etcd-size, key: force-new-cluster-from, optional: true } }
            - name: ETCD_QUOTA_BACKEND_BYTES
              value: "4294967296"
          ports:
            - { name: client, containerPort: 2379 }
            - { name: peer, containerPort: 2390 }
            - { name: metrics, containerPort: 9090 }
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            failureThreshold: 900
            periodSeconds: 2
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            failureThreshold: 6
            initialDelaySeconds: 60
            periodSeconds: 30
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            failureThreshold: 2
            initialDelaySeconds: 10
            periodSeconds: 3
            timeoutSeconds: 5
          lifecycle:
            preStop:
              sleep: { seconds: 2 }
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 100m
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            runAsUser: 1001
          volumeMounts:
            - { name: data, mountPath: /var/lib/almadia }
            - mountPath: /etc/almadia/tls/client
              name: client-tls
              readOnly: true
            - mountPath: /etc/almadia/tls/peer
              name: peer-tls
              readOnly: true
      volumes:
        - name: client-tls
          secret:
            secretName: etcd-client-certs
        - name: peer-tls
          secret:
            secretName: etcd-peer-certs
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        storageClassName: fast
        selector:
          matchLabels:
            tier: etcd
        resources:
          requests:
            storage: 10Gi
---
# Source: almadia/templates/servicemonitor.yaml
# Scrapes every member through the headless Service, including members that are not ready.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: almadia-etcd
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: etcd
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    release: prometheus
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: etcd
      app.kubernetes.io/instance: almadia
      app.kubernetes.io/component: peers
  endpoints:
    - port: metrics
      path: /metrics
      interval: 30s
---
# Source: almadia/templates/tests/check.yaml
apiVersion: v1
kind: Pod
metadata:
  name: almadia-etcd-check
  labels:
    app.kubernetes.io/component: test
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: etcd
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    almadia-etcd-client: "true"
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    fsGroup: 1001
    fsGroupChangePolicy: OnRootMismatch
    runAsGroup: 10001
    runAsNonRoot: true
    runAsUser: 10001
    seccompProfile:
      type: RuntimeDefault
  imagePullSecrets:
    - name: pull
  initContainers:
    # A test may start together with the cluster and is not restarted, so it waits for a quorum, with a timeout shorter
    # than that of `helm test`.
    - name: wait
      image: registry.example/almadia/server:0.5.0
      imagePullPolicy: IfNotPresent
      args:
        - get
        - almadia-check/1
        - --count
        - --timeout=4m
        - --endpoints=https://almadia-etcd:2379
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: ALMADIA_ENDPOINTS
          value: https://almadia-etcd-0.almadia-etcd-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-etcd-1.almadia-etcd-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-etcd-2.almadia-etcd-peers.$(POD_NAMESPACE).svc.cluster.local:2379
        - name: ETCDCTL_CACERT
          value: /etc/almadia/tls/client/ca.pem
        - name: ETCDCTL_CERT
          value: /etc/almadia/tls/client/cert.pem
        - name: ETCDCTL_KEY
          value: /etc/almadia/tls/client/key.pem
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
        runAsNonRoot: true
        runAsUser: 1001
      volumeMounts:
      - mountPath: /etc/almadia/tls/client
        name: client-tls
        readOnly: true
  containers:
    - name: test
      image: registry.example/almadia/server:0.5.0
      imagePullPolicy: IfNotPresent
      args:
        - check
        - --endpoints=https://almadia-etcd:2379
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: ALMADIA_ENDPOINTS
          value: https://almadia-etcd-0.almadia-etcd-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-etcd-1.almadia-etcd-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-etcd-2.almadia-etcd-peers.$(POD_NAMESPACE).svc.cluster.local:2379
        - name: ETCDCTL_CACERT
          value: /etc/almadia/tls/client/ca.pem
        - name: ETCDCTL_CERT
          value: /etc/almadia/tls/client/cert.pem
        - name: ETCDCTL_KEY
          value: /etc/almadia/tls/client/key.pem
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
        runAsNonRoot: true
        runAsUser: 1001
      volumeMounts:
      - mountPath: /etc/almadia/tls/client
        name: client-tls
        readOnly: true
  volumes:
  - name: client-tls
    secret:
      secretName: etcd-client-certs
---
# Source: almadia/templates/tests/verify.yaml
apiVersion: v1
kind: Pod
metadata:
  name: almadia-etcd-verify
  labels:
    app.kubernetes.io/component: test
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: etcd
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    almadia-etcd-client: "true"
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    fsGroup: 1001
    fsGroupChangePolicy: OnRootMismatch
    runAsGroup: 10001
    runAsNonRoot: true
    runAsUser: 10001
    seccompProfile:
      type: RuntimeDefault
  imagePullSecrets:
    - name: pull
  initContainers:
    # A test may start together with the cluster and is not restarted, so it waits for a quorum, with a timeout shorter
    # than that of `helm test`.
    - name: wait
      image: registry.example/almadia/server:0.5.0
      imagePullPolicy: IfNotPresent
      args:
        - get
        - almadia-check/1
        - --count
        - --timeout=4m
        - --endpoints=https://almadia-etcd:2379
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: ALMADIA_ENDPOINTS
          value: https://almadia-etcd-0.almadia-etcd-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-etcd-1.almadia-etcd-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-etcd-2.almadia-etcd-peers.$(POD_NAMESPACE).svc.cluster.local:2379
        - name: ETCDCTL_CACERT
          value: /etc/almadia/tls/client/ca.pem
        - name: ETCDCTL_CERT
          value: /etc/almadia/tls/client/cert.pem
        - name: ETCDCTL_KEY
          value: /etc/almadia/tls/client/key.pem
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
        runAsNonRoot: true
        runAsUser: 1001
      volumeMounts:
      - mountPath: /etc/almadia/tls/client
        name: client-tls
        readOnly: true
  containers:
    - name: test
      image: registry.example/almadia/server:0.5.0
      imagePullPolicy: IfNotPresent
      args:
        - verify
        - --lang=es
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: ALMADIA_ENDPOINTS
          value: https://almadia-etcd-0.almadia-etcd-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-etcd-1.almadia-etcd-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-etcd-2.almadia-etcd-peers.$(POD_NAMESPACE).svc.cluster.local:2379
        - name: ETCDCTL_CACERT
          value: /etc/almadia/tls/client/ca.pem
        - name: ETCDCTL_CERT
          value: /etc/almadia/tls/client/cert.pem
        - name: ETCDCTL_KEY
          value: /etc/almadia/tls/client/key.pem
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
        runAsNonRoot: true
        runAsUser: 1001
      volumeMounts:
      - mountPath: /etc/almadia/tls/client
        name: client-tls
        readOnly: true
  volumes:
  - name: client-tls
    secret:
      secretName: etcd-client-certs
