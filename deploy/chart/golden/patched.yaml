---
# Source: almadia/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  annotations:
    example.com/ticket: "7"
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    owner: platform
  name: almadia
spec:
  ingress:
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/component: member
          app.kubernetes.io/instance: almadia
          app.kubernetes.io/name: almadia
    ports:
    - port: 2380
    - port: 2381
    - port: 2379
  - ports:
    - port: 2379
  - ports:
    - port: 2381
  podSelector:
    matchLabels:
      app.kubernetes.io/component: member
      app.kubernetes.io/instance: almadia
      app.kubernetes.io/name: almadia
  policyTypes:
  - Ingress
---
# Source: almadia/templates/pdb.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  annotations:
    example.com/ticket: "7"
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    owner: platform
  name: almadia
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: member
      app.kubernetes.io/instance: almadia
      app.kubernetes.io/name: almadia
---
# Source: almadia/templates/extra.yaml
apiVersion: v1
kind: Secret
metadata: { name: almadia-text }
---
# Source: almadia/templates/extra.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: 'almadia-more'
---
# Source: almadia/templates/size.yaml
apiVersion: v1
data:
  cluster-size: "3"
  wished-size: "3"
kind: ConfigMap
metadata:
  annotations:
    example.com/ticket: "7"
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    owner: platform
  name: almadia-size
---
# Source: almadia/templates/role.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  annotations:
    example.com/ticket: "7"
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    owner: platform
  name: almadia
rules:
- apiGroups:
  - apps
  resourceNames:
  - almadia
  resources:
  - statefulsets
  verbs:
  - get
  - watch
---
# Source: almadia/templates/rolebinding.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  annotations:
    example.com/ticket: "7"
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    owner: platform
  name: almadia
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: almadia
subjects:
- kind: ServiceAccount
  name: existing
---
# Source: almadia/templates/service-peers.yaml
apiVersion: v1
kind: Service
metadata:
  annotations:
    example.com/ticket: "7"
  labels:
    app.kubernetes.io/component: peers
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    owner: platform
  name: almadia-peers
spec:
  clusterIP: None
  ports:
  - name: peer
    port: 2380
    targetPort: peer
  - name: client
    port: 2379
    targetPort: client
  - name: metrics
    port: 2381
    targetPort: metrics
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/name: almadia
---
# Source: almadia/templates/service.yaml
apiVersion: v1
kind: Service
metadata:
  annotations:
    example.com/ticket: "7"
  labels:
    app.kubernetes.io/component: client
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    owner: platform
  name: almadia
spec:
  ports:
  - name: client
    port: 2379
    targetPort: client
  selector:
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/name: almadia
  sessionAffinity: ClientIP
  type: ClusterIP
---
# Source: almadia/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  annotations:
    almadia/pod-checksum: sha256-f5e57b6b5f53c5d9
    example.com/ticket: "7"
  labels:
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    owner: platform
  name: almadia
spec:
  minReadySeconds: 12
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Delete
  podManagementPolicy: Parallel
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/component: member
      app.kubernetes.io/instance: almadia
      app.kubernetes.io/name: almadia
  serviceName: almadia-peers
  template:
    metadata:
      annotations:
        example.com/note: pod
      labels:
        app.kubernetes.io/component: member
        app.kubernetes.io/instance: almadia
        app.kubernetes.io/name: almadia
        zone-aware: "yes"
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: member
                  app.kubernetes.io/instance: almadia
                  app.kubernetes.io/name: almadia
              topologyKey: kubernetes.io/hostname
            weight: 100
      automountServiceAccountToken: true
      containers:
      - args:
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
        - --max-request-bytes=3145728
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: ALMADIA_PEER_DOMAIN
          value: almadia-peers.$(POD_NAMESPACE).svc.cluster.local
        - name: ALMADIA_CLUSTER_SIZE
          valueFrom:
            configMapKeyRef:
              key: cluster-size
              name: almadia-size
        - name: ALMADIA_FORCE_NEW_CLUSTER_FROM
          valueFrom:
            configMapKeyRef:
              key: force-new-cluster-from
              name: almadia-size
              optional: true
        - name: ETCD_MAX_TXN_OPS
          value: "512"
        envFrom:
        - configMapRef:
            name: more
        - secretRef:
            name: secrets
        image: localhost/almadia/server:0.5.0
        imagePullPolicy: IfNotPresent
        lifecycle:
          preStop:
            sleep:
              seconds: 2
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /livez
            port: metrics
          periodSeconds: 10
          timeoutSeconds: 5
        name: almadia
        ports:
        - containerPort: 2379
          name: client
        - containerPort: 2380
          name: peer
        - containerPort: 2381
          name: metrics
        readinessProbe:
          failureThreshold: 2
          httpGet:
            path: /readyz
            port: metrics
          periodSeconds: 3
          timeoutSeconds: 5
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
        startupProbe:
          failureThreshold: 900
          httpGet:
            path: /livez
            port: metrics
          periodSeconds: 2
        volumeMounts:
        - mountPath: /var/lib/almadia
          name: data
        - mountPath: /crl
          name: crl
      - image: example/side
        name: side
      dnsConfig:
        options:
        - name: ndots
          value: "2"
      enableServiceLinks: false
      initContainers:
      - image: example/init
        name: init
      nodeSelector:
        disk: ssd
      priorityClassName: system-cluster-critical
      securityContext:
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: existing
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: member
            app.kubernetes.io/instance: almadia
            app.kubernetes.io/name: almadia
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - configMap:
          name: crl
        name: crl
  updateStrategy:
    type: RollingUpdate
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
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
  labels:
    almadia-client: "true"
    app.kubernetes.io/component: test
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    owner: platform
  name: almadia-check
spec:
  automountServiceAccountToken: false
  containers:
  - args:
    - check
    - --endpoints=http://almadia:2379
    env:
    - name: POD_NAMESPACE
      valueFrom:
        fieldRef:
          fieldPath: metadata.namespace
    - name: ALMADIA_ENDPOINTS
      value: http://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://almadia-1.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://almadia-2.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
    image: localhost/almadia/server:0.5.0
    imagePullPolicy: IfNotPresent
    name: test
    resources:
      limits:
        memory: 256Mi
      requests:
        cpu: 50m
        memory: 64Mi
    securityContext:
      allowPrivilegeEscalation: false
      capabilities:
        drop:
        - ALL
      readOnlyRootFilesystem: true
  enableServiceLinks: false
  initContainers:
  - args:
    - get
    - almadia-check/1
    - --count
    - --timeout=4m
    - --endpoints=http://almadia:2379
    env:
    - name: POD_NAMESPACE
      valueFrom:
        fieldRef:
          fieldPath: metadata.namespace
    - name: ALMADIA_ENDPOINTS
      value: http://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://almadia-1.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://almadia-2.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
    image: localhost/almadia/server:0.5.0
    imagePullPolicy: IfNotPresent
    name: wait
    resources:
      limits:
        memory: 256Mi
      requests:
        cpu: 50m
        memory: 64Mi
    securityContext:
      allowPrivilegeEscalation: false
      capabilities:
        drop:
        - ALL
      readOnlyRootFilesystem: true
  nodeSelector:
    disk: ssd
  restartPolicy: Never
  securityContext:
    fsGroupChangePolicy: OnRootMismatch
    runAsNonRoot: true
    seccompProfile:
      type: RuntimeDefault
---
# Source: almadia/templates/tests/verify.yaml
apiVersion: v1
kind: Pod
metadata:
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
  labels:
    almadia-client: "true"
    app.kubernetes.io/component: test
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    owner: platform
  name: almadia-verify
spec:
  automountServiceAccountToken: false
  containers:
  - args:
    - verify
    - --lang=es
    env:
    - name: POD_NAMESPACE
      valueFrom:
        fieldRef:
          fieldPath: metadata.namespace
    - name: ALMADIA_ENDPOINTS
      value: http://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://almadia-1.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://almadia-2.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
    image: localhost/almadia/server:0.5.0
    imagePullPolicy: IfNotPresent
    name: test
    resources:
      limits:
        memory: 256Mi
      requests:
        cpu: 50m
        memory: 64Mi
    securityContext:
      allowPrivilegeEscalation: false
      capabilities:
        drop:
        - ALL
      readOnlyRootFilesystem: true
  enableServiceLinks: false
  initContainers:
  - args:
    - get
    - almadia-check/1
    - --count
    - --timeout=4m
    - --endpoints=http://almadia:2379
    env:
    - name: POD_NAMESPACE
      valueFrom:
        fieldRef:
          fieldPath: metadata.namespace
    - name: ALMADIA_ENDPOINTS
      value: http://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://almadia-1.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://almadia-2.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
    image: localhost/almadia/server:0.5.0
    imagePullPolicy: IfNotPresent
    name: wait
    resources:
      limits:
        memory: 256Mi
      requests:
        cpu: 50m
        memory: 64Mi
    securityContext:
      allowPrivilegeEscalation: false
      capabilities:
        drop:
        - ALL
      readOnlyRootFilesystem: true
  nodeSelector:
    disk: ssd
  restartPolicy: Never
  securityContext:
    fsGroupChangePolicy: OnRootMismatch
    runAsNonRoot: true
    seccompProfile:
      type: RuntimeDefault
