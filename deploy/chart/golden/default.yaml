---
# Source: almadia/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: almadia
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: almadia
      app.kubernetes.io/instance: almadia
      app.kubernetes.io/component: member
  policyTypes: [Ingress]
  ingress:
    # Peer traffic between members.
    - ports:
        - { port: 2380 }
        - { port: 2381 }
        - { port: 2379 }
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: almadia
              app.kubernetes.io/instance: almadia
              app.kubernetes.io/component: member
    - ports:
        - { port: 2379 }
    - ports:
        - { port: 2381 }
---
# Source: almadia/templates/pdb.yaml
# Unlike minAvailable, maxUnavailable stays correct when the cluster is scaled.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: almadia
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: almadia
      app.kubernetes.io/instance: almadia
      app.kubernetes.io/component: member
---
# Source: almadia/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: almadia
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
# Pods that need the token request it in their own spec.
automountServiceAccountToken: false
---
# Source: almadia/templates/size.yaml
# Separate from the StatefulSet, so that a size change does not modify the pod template and restart every member.
apiVersion: v1
kind: ConfigMap
metadata:
  name: almadia-size
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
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
  name: almadia
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [almadia]
    verbs: [get, watch]
---
# Source: almadia/templates/rolebinding.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: almadia
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: almadia
subjects:
  - kind: ServiceAccount
    name: almadia
---
# Source: almadia/templates/service-peers.yaml
# DNS names of the members. They must resolve before the pods are ready, because readiness requires a bootstrapped cluster.
apiVersion: v1
kind: Service
metadata:
  name: almadia-peers
  labels:
    app.kubernetes.io/component: peers
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: almadia
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/component: member
  ports:
    - { name: peer, port: 2380, targetPort: peer }
    - { name: client, port: 2379, targetPort: client }
    - { name: metrics, port: 2381, targetPort: metrics }
---
# Source: almadia/templates/service.yaml
apiVersion: v1
kind: Service
metadata:
  name: almadia
  labels:
    app.kubernetes.io/component: client
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: almadia
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/component: member
  ports:
    - name: client
      port: 2379
      targetPort: client
---
# Source: almadia/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: almadia
  labels:
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
  annotations:
    almadia/pod-checksum: sha256-3cdfa2f9f26e4c55
spec:
  replicas: 3
  serviceName: almadia-peers
  podManagementPolicy: Parallel
  minReadySeconds: 5
  updateStrategy:
    type: RollingUpdate
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: almadia
      app.kubernetes.io/instance: almadia
      app.kubernetes.io/component: member
  template:
    metadata:
      labels:
        app.kubernetes.io/name: almadia
        app.kubernetes.io/instance: almadia
        app.kubernetes.io/component: member
    spec:
      serviceAccountName: almadia
      automountServiceAccountToken: true
      # Otherwise a Service named almadia would add ALMADIA_… variables, which the server reads as settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: almadia
                    app.kubernetes.io/instance: almadia
                    app.kubernetes.io/component: member
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: almadia
              app.kubernetes.io/instance: almadia
              app.kubernetes.io/component: member
      containers:
        - name: almadia
          image: localhost/almadia/server:0.5.0
          imagePullPolicy: IfNotPresent
          args:
            - server
            - --data-dir=/var/lib/almadia/data
            - --peer-port=2380
            - --target-size=statefulset
            - --initial-cluster-token=$(POD_NAMESPACE)/almadia
            - --election-timeout=1000
            - --heartbeat-interval=100
            - --listen-client-urls=http://[::]:2379
            - --listen-metrics-urls=http://[::]:2381
            - --log-level=info
            - --log-format=console
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: ALMADIA_PEER_DOMAIN
              value: almadia-peers.$(POD_NAMESPACE).svc.cluster.local
            - name: ALMADIA_CLUSTER_SIZE
              valueFrom: { configMapKeyRef: { name: almadia-size, key: cluster-size } }
            - name: ALMADIA_FORCE_NEW_CLUSTER_FROM
              valueFrom: { configMapKeyRef: { name: almadia-size, key: force-new-cluster-from, optional: true } }
          ports:
            - { name: client, containerPort: 2379 }
            - { name: peer, containerPort: 2380 }
            - { name: metrics, containerPort: 2381 }
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            failureThreshold: 900
            periodSeconds: 2
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            failureThreshold: 6
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            failureThreshold: 2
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
          volumeMounts:
            - { name: data, mountPath: /var/lib/almadia }
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 8Gi
---
# Source: almadia/templates/tests/check.yaml
apiVersion: v1
kind: Pod
metadata:
  name: almadia-check
  labels:
    app.kubernetes.io/component: test
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    almadia-client: "true"
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    runAsGroup: 10001
    runAsNonRoot: true
    runAsUser: 10001
    seccompProfile:
      type: RuntimeDefault
  initContainers:
    # A test may start together with the cluster and is not restarted, so it waits for a quorum, with a timeout shorter
    # than that of `helm test`.
    - name: wait
      image: localhost/almadia/server:0.5.0
      imagePullPolicy: IfNotPresent
      args:
        - get
        - almadia-check/1
        - --count
        - --timeout=4m
        - --endpoints=http://almadia:2379
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: ALMADIA_ENDPOINTS
          value: http://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://almadia-1.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://almadia-2.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
  containers:
    - name: test
      image: localhost/almadia/server:0.5.0
      imagePullPolicy: IfNotPresent
      args:
        - check
        - --endpoints=http://almadia:2379
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: ALMADIA_ENDPOINTS
          value: http://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://almadia-1.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://almadia-2.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
---
# Source: almadia/templates/tests/verify.yaml
apiVersion: v1
kind: Pod
metadata:
  name: almadia-verify
  labels:
    app.kubernetes.io/component: test
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    almadia-client: "true"
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    runAsGroup: 10001
    runAsNonRoot: true
    runAsUser: 10001
    seccompProfile:
      type: RuntimeDefault
  initContainers:
    # A test may start together with the cluster and is not restarted, so it waits for a quorum, with a timeout shorter
    # than that of `helm test`.
    - name: wait
      image: localhost/almadia/server:0.5.0
      imagePullPolicy: IfNotPresent
      args:
        - get
        - almadia-check/1
        - --count
        - --timeout=4m
        - --endpoints=http://almadia:2379
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: ALMADIA_ENDPOINTS
          value: http://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://almadia-1.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://almadia-2.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
  containers:
    - name: test
      image: localhost/almadia/server:0.5.0
      imagePullPolicy: IfNotPresent
      args:
        - verify
        - --lang=es
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: ALMADIA_ENDPOINTS
          value: http://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://almadia-1.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://almadia-2.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
