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
      app.kubernetes.io/instance: almadia
      app.kubernetes.io/name: almadia
    matchExpressions: [{ key: app.kubernetes.io/component, operator: In, values: [member, replica] }]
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
              app.kubernetes.io/instance: almadia
              app.kubernetes.io/name: almadia
            matchExpressions: [{ key: app.kubernetes.io/component, operator: In, values: [member, replica] }]
    - ports:
        - { port: 2379 }
    - ports:
        - { port: 2381 }
---
# Source: almadia/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: almadia-egress
  labels:
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  podSelector: { matchLabels: {"app.kubernetes.io/instance":"almadia","app.kubernetes.io/name":"almadia"} }
  policyTypes: [Egress]
  egress:
    - to: [{ podSelector: { matchLabels: {"app.kubernetes.io/component":"member","app.kubernetes.io/instance":"almadia","app.kubernetes.io/name":"almadia"} } }]
    - to: [{ podSelector: { matchLabels: {"app.kubernetes.io/component":"replica","app.kubernetes.io/instance":"almadia","app.kubernetes.io/name":"almadia"} } }]
    # DNS, the Kubernetes API, and an S3 store.
    - ports:
        - { port: 53, protocol: UDP }
        - { port: 53 }
        - { port: 443 }
        - { port: 6443 }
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
# Source: almadia/templates/read-replicas.yaml
# Unlike minAvailable, maxUnavailable stays correct when the cluster is scaled.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: almadia-replica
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
      app.kubernetes.io/component: replica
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
    resourceNames: [almadia, almadia-replica]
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
# Source: almadia/templates/read-replicas.yaml
apiVersion: v1
kind: Service
metadata:
  name: almadia-replica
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
    app.kubernetes.io/component: replica
  ports:
    - name: client
      port: 2379
      targetPort: client
---
# Source: almadia/templates/read-replicas.yaml
# DNS names of the members. They must resolve before the pods are ready, because readiness requires a bootstrapped cluster.
apiVersion: v1
kind: Service
metadata:
  name: almadia-replica-peers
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
    app.kubernetes.io/component: replica
  ports:
    - { name: peer, port: 2380, targetPort: peer }
    - { name: client, port: 2379, targetPort: client }
    - { name: metrics, port: 2381, targetPort: metrics }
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
# Source: almadia/templates/read-replicas.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: almadia-replica
  labels:
    app.kubernetes.io/component: replica
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  replicas: 2
  serviceName: almadia-replica-peers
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
      app.kubernetes.io/component: replica
  template:
    metadata:
      labels:
        app.kubernetes.io/name: almadia
        app.kubernetes.io/instance: almadia
        app.kubernetes.io/component: replica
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
                    app.kubernetes.io/component: replica
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: almadia
              app.kubernetes.io/instance: almadia
              app.kubernetes.io/component: replica
      containers:
        - name: almadia
          image: localhost/almadia/server:0.5.0
          imagePullPolicy: IfNotPresent
          args:
            - server
            - --data-dir=/var/lib/almadia/data
            - --peer-port=2380
            - --target-size=statefulset
            - --read-replica
            - --initial-advertise-peer-urls=https://$(POD_NAME).almadia-replica-peers.$(POD_NAMESPACE).svc.cluster.local:2380
            - --initial-cluster-token=$(POD_NAMESPACE)/almadia
            - --election-timeout=1000
            - --heartbeat-interval=100
            - --listen-client-urls=https://[::]:2379
            - --listen-metrics-urls=http://[::]:2381
            - --log-level=info
            - --log-format=console
            - --cert-file=/etc/almadia/tls/client/tls.crt
            - --key-file=/etc/almadia/tls/client/tls.key
            - --peer-cert-file=/etc/almadia/tls/peer/tls.crt
            - --peer-key-file=/etc/almadia/tls/peer/tls.key
            - --peer-trusted-ca-file=/etc/almadia/tls/peer/ca.crt
            - --peer-client-cert-auth
            - --peer-cert-allowed-cn=almadia-peers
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
              memory: 8Gi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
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
            items:
            - key: ca.crt
              path: ca.crt
            - key: tls.crt
              path: tls.crt
            - key: tls.key
              path: tls.key
            secretName: almadia-server-tls
        - name: peer-tls
          secret:
            items:
            - key: ca.crt
              path: ca.crt
            - key: tls.crt
              path: tls.crt
            - key: tls.key
              path: tls.key
            secretName: almadia-peer-tls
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
    almadia/pod-checksum: sha256-f73968720f10fd9d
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
            - --listen-client-urls=https://[::]:2379
            - --listen-metrics-urls=http://[::]:2381
            - --log-level=info
            - --log-format=console
            - --cert-file=/etc/almadia/tls/client/tls.crt
            - --key-file=/etc/almadia/tls/client/tls.key
            - --peer-cert-file=/etc/almadia/tls/peer/tls.crt
            - --peer-key-file=/etc/almadia/tls/peer/tls.key
            - --peer-trusted-ca-file=/etc/almadia/tls/peer/ca.crt
            - --peer-client-cert-auth
            - --peer-cert-allowed-cn=almadia-peers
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
            - mountPath: /etc/almadia/tls/client
              name: client-tls
              readOnly: true
            - mountPath: /etc/almadia/tls/peer
              name: peer-tls
              readOnly: true
      volumes:
        - name: client-tls
          secret:
            items:
            - key: ca.crt
              path: ca.crt
            - key: tls.crt
              path: tls.crt
            - key: tls.key
              path: tls.key
            secretName: almadia-server-tls
        - name: peer-tls
          secret:
            items:
            - key: ca.crt
              path: ca.crt
            - key: tls.crt
              path: tls.crt
            - key: tls.key
              path: tls.key
            secretName: almadia-peer-tls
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
# Source: almadia/templates/certificates.yaml
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: almadia-peer
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  secretName: almadia-peer-tls
  issuerRef: {"name":"ca"}
  commonName: almadia-peers
  duration: 2160h0m0s
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Always }
  usages: [digital signature, server auth, client auth]
  dnsNames: ["almadia-0.almadia-peers.default.svc.cluster.local","almadia-1.almadia-peers.default.svc.cluster.local","almadia-2.almadia-peers.default.svc.cluster.local","almadia-3.almadia-peers.default.svc.cluster.local","almadia-4.almadia-peers.default.svc.cluster.local","almadia-5.almadia-peers.default.svc.cluster.local","almadia-6.almadia-peers.default.svc.cluster.local","almadia-7.almadia-peers.default.svc.cluster.local","almadia-8.almadia-peers.default.svc.cluster.local","almadia-replica-0.almadia-replica-peers.default.svc.cluster.local","almadia-replica-1.almadia-replica-peers.default.svc.cluster.local","almadia-replica-2.almadia-replica-peers.default.svc.cluster.local","almadia-replica-3.almadia-replica-peers.default.svc.cluster.local","almadia-replica-4.almadia-replica-peers.default.svc.cluster.local","almadia-replica-5.almadia-replica-peers.default.svc.cluster.local","almadia-replica-6.almadia-replica-peers.default.svc.cluster.local","almadia-replica-7.almadia-replica-peers.default.svc.cluster.local","almadia-replica-8.almadia-replica-peers.default.svc.cluster.local"]
---
# Source: almadia/templates/certificates.yaml
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: almadia-root
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  secretName: almadia-root-tls
  issuerRef: {"name":"ca"}
  commonName: root
  duration: 2160h0m0s
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Always }
  usages: [digital signature, client auth]
---
# Source: almadia/templates/certificates.yaml
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: almadia-server
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  secretName: almadia-server-tls
  issuerRef: {"name":"ca"}
  commonName: almadia
  duration: 2160h0m0s
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Always }
  usages: [digital signature, server auth]
  dnsNames: ["localhost","almadia","almadia.default","almadia.default.svc","almadia.default.svc.cluster.local","almadia-leader","almadia-leader.default","almadia-leader.default.svc","almadia-leader.default.svc.cluster.local","almadia-peers","almadia-peers.default","almadia-peers.default.svc","almadia-peers.default.svc.cluster.local","*.almadia-peers","*.almadia-peers.default","*.almadia-peers.default.svc","*.almadia-peers.default.svc.cluster.local","almadia-replica","almadia-replica.default","almadia-replica.default.svc","almadia-replica.default.svc.cluster.local","*.almadia-replica-peers","*.almadia-replica-peers.default","*.almadia-replica-peers.default.svc","*.almadia-replica-peers.default.svc.cluster.local","almadia-0.almadia-peers.default.svc.cluster.local","almadia-1.almadia-peers.default.svc.cluster.local","almadia-2.almadia-peers.default.svc.cluster.local","almadia-3.almadia-peers.default.svc.cluster.local","almadia-4.almadia-peers.default.svc.cluster.local","almadia-5.almadia-peers.default.svc.cluster.local","almadia-6.almadia-peers.default.svc.cluster.local","almadia-7.almadia-peers.default.svc.cluster.local","almadia-8.almadia-peers.default.svc.cluster.local"]
  ipAddresses: ["127.0.0.1"]
---
# Source: almadia/templates/servicemonitor.yaml
# Scrapes every member through the headless Service, including members that are not ready.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: almadia
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: almadia
      app.kubernetes.io/instance: almadia
      app.kubernetes.io/component: peers
  endpoints:
    - port: metrics
      path: /metrics
      interval: 15s
      relabelings:
        - replacement: almadia-peers
          targetLabel: job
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
        - --endpoints=https://almadia:2379
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: ALMADIA_ENDPOINTS
          value: https://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-1.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-2.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
        - name: ETCDCTL_CACERT
          value: /etc/almadia/tls/client/ca.crt
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
      volumeMounts:
      - mountPath: /etc/almadia/tls/client
        name: client-tls
        readOnly: true
  containers:
    - name: test
      image: localhost/almadia/server:0.5.0
      imagePullPolicy: IfNotPresent
      args:
        - check
        - --endpoints=https://almadia:2379
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: ALMADIA_ENDPOINTS
          value: https://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-1.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-2.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
        - name: ETCDCTL_CACERT
          value: /etc/almadia/tls/client/ca.crt
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
      volumeMounts:
      - mountPath: /etc/almadia/tls/client
        name: client-tls
        readOnly: true
  volumes:
  - name: client-tls
    secret:
      items:
      - key: ca.crt
        path: ca.crt
      - key: tls.crt
        path: tls.crt
      - key: tls.key
        path: tls.key
      secretName: almadia-root-tls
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
        - --endpoints=https://almadia:2379
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: ALMADIA_ENDPOINTS
          value: https://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-1.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-2.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
        - name: ETCDCTL_CACERT
          value: /etc/almadia/tls/client/ca.crt
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
      volumeMounts:
      - mountPath: /etc/almadia/tls/client
        name: client-tls
        readOnly: true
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
          value: https://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-1.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-2.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
        - name: ETCDCTL_CACERT
          value: /etc/almadia/tls/client/ca.crt
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
      volumeMounts:
      - mountPath: /etc/almadia/tls/client
        name: client-tls
        readOnly: true
  volumes:
  - name: client-tls
    secret:
      items:
      - key: ca.crt
        path: ca.crt
      - key: tls.crt
        path: tls.crt
      - key: tls.key
        path: tls.key
      secretName: almadia-root-tls
