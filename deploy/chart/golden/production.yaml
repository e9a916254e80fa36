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
    # Istio's tunnel, and the addresses that it gives to the kubelet's probes.
    - ports: [{ port: 15008 }]
    - from: [{ ipBlock: { cidr: 169.254.7.127/32 } }, { ipBlock: { cidr: "fd16:9254:7127:1337:ffff:ffff:ffff:ffff/128" } }]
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
    # DNS, the Kubernetes API, and an S3 store.
    - ports:
        - { port: 53, protocol: UDP }
        - { port: 53 }
        - { port: 443 }
        - { port: 6443 }
        - { port: 9000 }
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
# Source: almadia/templates/certificates.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: almadia-certificates
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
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
# Source: almadia/templates/certificates.yaml
# The Job fills this Secret, so that Helm neither generates nor stores a private key.
apiVersion: v1
kind: Secret
metadata:
  name: almadia-ca-tls
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
---
# Source: almadia/templates/certificates.yaml
# The Job fills this Secret, so that Helm neither generates nor stores a private key.
apiVersion: v1
kind: Secret
metadata:
  name: almadia-server-tls
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
---
# Source: almadia/templates/certificates.yaml
# The Job fills this Secret, so that Helm neither generates nor stores a private key.
apiVersion: v1
kind: Secret
metadata:
  name: almadia-peer-tls
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
---
# Source: almadia/templates/certificates.yaml
# The Job fills this Secret, so that Helm neither generates nor stores a private key.
apiVersion: v1
kind: Secret
metadata:
  name: almadia-root-tls
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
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
# Source: almadia/templates/certificates.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: almadia-certificates
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
rules: [{ apiGroups: [""], resources: [secrets], resourceNames: ["almadia-ca-tls","almadia-server-tls","almadia-peer-tls","almadia-root-tls"], verbs: [get, patch] }]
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
# Source: almadia/templates/certificates.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: almadia-certificates
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: almadia-certificates }
subjects: [{ kind: ServiceAccount, name: almadia-certificates }]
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
# Source: almadia/templates/toolbox.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: almadia-toolbox
  labels:
    app.kubernetes.io/component: toolbox
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: almadia
      app.kubernetes.io/instance: almadia
      app.kubernetes.io/component: toolbox
  template:
    metadata:
      labels:
        app.kubernetes.io/name: almadia
        app.kubernetes.io/instance: almadia
        app.kubernetes.io/component: toolbox
        almadia-client: "true"
    spec:
      # There is nothing to shut down gracefully, and a sleeping shell ignores SIGTERM.
      terminationGracePeriodSeconds: 0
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
      containers:
        - name: toolbox
          image: localhost/almadia/client:0.5.0
          imagePullPolicy: IfNotPresent
          command: [sleep, infinity]
          env:
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: ALMADIA_ENDPOINTS
              value: https://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-1.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-2.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
            - name: ALMADIA_USER
              value: root
            - name: ALMADIA_PASSWORD_FILE
              value: /etc/almadia/root/password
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
          - mountPath: /etc/almadia/root
            name: root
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
      - name: root
        secret:
          items:
          - key: etcd-root-password
            path: password
          secretName: root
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
    almadia/pod-checksum: sha256-83e1c999ca7144b3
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
      initContainers:
        - args:
          - backup
          - restore
          - s3://backups/almadia
          - --data-dir=/var/lib/almadia/data
          - --name=$(POD_NAME)
          - --initial-cluster=almadia-0=https://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2380
          - --initial-cluster-token=$(POD_NAMESPACE)/almadia
          - --metrics-pattern=http://almadia-%d.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2381
          - --cluster-size=$(ALMADIA_CLUSTER_SIZE)
          - --bump-revision=1000000000
          - --mark-compacted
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
          - name: AWS_ENDPOINT_URL
            value: https://store.example:9000
          - name: AWS_SERVER_SIDE_ENCRYPTION
            value: AES256
          - name: SSL_CERT_FILE
            value: /etc/almadia/s3/ca.crt
          envFrom:
          - secretRef:
              name: s3
              optional: true
          image: localhost/almadia/server:0.5.0
          imagePullPolicy: IfNotPresent
          name: restore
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
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
          - mountPath: /etc/almadia/s3
            name: s3-ca
            readOnly: true
          - mountPath: /var/lib/almadia
            name: data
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
            - --root-password-file=/etc/almadia/root/password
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
            - mountPath: /etc/almadia/root
              name: root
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
        - name: root
          secret:
            items:
            - key: etcd-root-password
              path: password
            secretName: root
        - name: s3-ca
          secret:
            items:
            - key: ca.crt
              path: ca.crt
            optional: true
            secretName: s3-ca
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
apiVersion: batch/v1
kind: Job
metadata:
  name: almadia-certificates-72e99724
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  backoffLimit: 4
  template:
    metadata:
      labels:
        app.kubernetes.io/name: almadia
        app.kubernetes.io/instance: almadia
        app.kubernetes.io/component: certificates
        almadia-client: "true"
    spec:
      restartPolicy: Never
      serviceAccountName: almadia-certificates
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: certificates
          image: localhost/almadia/server:0.5.0
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          args:
          - renew-secrets
          - almadia
          - --days=90
          - --peer-name=almadia-peers
          - --peer-hosts=almadia-0.almadia-peers.default.svc.cluster.local,almadia-1.almadia-peers.default.svc.cluster.local,almadia-2.almadia-peers.default.svc.cluster.local,almadia-3.almadia-peers.default.svc.cluster.local,almadia-4.almadia-peers.default.svc.cluster.local,almadia-5.almadia-peers.default.svc.cluster.local,almadia-6.almadia-peers.default.svc.cluster.local,almadia-7.almadia-peers.default.svc.cluster.local,almadia-8.almadia-peers.default.svc.cluster.local
          - --server-hosts=localhost,127.0.0.1,almadia,almadia.default,almadia.default.svc,almadia.default.svc.cluster.local,almadia-leader,almadia-leader.default,almadia-leader.default.svc,almadia-leader.default.svc.cluster.local,almadia-peers,almadia-peers.default,almadia-peers.default.svc,almadia-peers.default.svc.cluster.local,*.almadia-peers,*.almadia-peers.default,*.almadia-peers.default.svc,*.almadia-peers.default.svc.cluster.local,almadia-0.almadia-peers.default.svc.cluster.local,almadia-1.almadia-peers.default.svc.cluster.local,almadia-2.almadia-peers.default.svc.cluster.local,almadia-3.almadia-peers.default.svc.cluster.local,almadia-4.almadia-peers.default.svc.cluster.local,almadia-5.almadia-peers.default.svc.cluster.local,almadia-6.almadia-peers.default.svc.cluster.local,almadia-7.almadia-peers.default.svc.cluster.local,almadia-8.almadia-peers.default.svc.cluster.local
          env:
          - name: POD_NAMESPACE
            value: default
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 50m
              memory: 64Mi
---
# Source: almadia/templates/backup.yaml
apiVersion: batch/v1
kind: CronJob
metadata:
  name: almadia-backup
  labels:
    app.kubernetes.io/component: backup
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  schedule: "0 */6 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A hung Job would block all later ones.
      activeDeadlineSeconds: 14400
      backoffLimit: 4
      template:
        metadata:
          labels:
            app.kubernetes.io/name: almadia
            app.kubernetes.io/instance: almadia
            app.kubernetes.io/component: backup
            almadia-client: "true"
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
          containers:
            - name: backup
              image: localhost/almadia/server:0.5.0
              imagePullPolicy: IfNotPresent
              terminationMessagePolicy: FallbackToLogsOnError
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop:
                  - ALL
                readOnlyRootFilesystem: true
              args:
              - backup
              - create
              - s3://backups/almadia
              - --keep=28
              - --max-rate=20MiB
              - --endpoints=https://almadia:2379
              - --timeout=1m
              env:
              - name: POD_NAMESPACE
                valueFrom:
                  fieldRef:
                    fieldPath: metadata.namespace
              - name: ALMADIA_ENDPOINTS
                value: https://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-1.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-2.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
              - name: ALMADIA_USER
                value: root
              - name: ALMADIA_PASSWORD_FILE
                value: /etc/almadia/root/password
              - name: ETCDCTL_CACERT
                value: /etc/almadia/tls/client/ca.crt
              - name: AWS_ENDPOINT_URL
                value: https://store.example:9000
              - name: AWS_SERVER_SIDE_ENCRYPTION
                value: AES256
              - name: SSL_CERT_FILE
                value: /etc/almadia/s3/ca.crt
              envFrom:
              - secretRef:
                  name: s3
                  optional: true
              resources:
                limits:
                  memory: 256Mi
                requests:
                  cpu: 50m
                  memory: 64Mi
              volumeMounts:
              - mountPath: /etc/almadia/tls/client
                name: client-tls
                readOnly: true
              - mountPath: /etc/almadia/root
                name: root
                readOnly: true
              - mountPath: /etc/almadia/s3
                name: s3-ca
                readOnly: true
              - mountPath: /tmp
                name: tmp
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
            - name: root
              secret:
                items:
                - key: etcd-root-password
                  path: password
                secretName: root
            - name: s3-ca
              secret:
                items:
                - key: ca.crt
                  path: ca.crt
                optional: true
                secretName: s3-ca
            - emptyDir: {}
              name: tmp
---
# Source: almadia/templates/backup.yaml
# A drill holds all keys in memory, as a member does.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: almadia-drill
  labels:
    app.kubernetes.io/component: drill
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  schedule: "@weekly"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A hung Job would block all later ones.
      activeDeadlineSeconds: 14400
      backoffLimit: 4
      template:
        metadata:
          labels:
            app.kubernetes.io/name: almadia
            app.kubernetes.io/instance: almadia
            app.kubernetes.io/component: drill
            almadia-client: "true"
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
          containers:
            - name: drill
              image: localhost/almadia/server:0.5.0
              imagePullPolicy: IfNotPresent
              terminationMessagePolicy: FallbackToLogsOnError
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop:
                  - ALL
                readOnlyRootFilesystem: true
              args:
              - backup
              - verify
              - s3://backups/almadia
              - --report
              - --endpoints=https://almadia:2379
              - --timeout=1m
              env:
              - name: POD_NAMESPACE
                valueFrom:
                  fieldRef:
                    fieldPath: metadata.namespace
              - name: ALMADIA_ENDPOINTS
                value: https://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-1.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,https://almadia-2.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
              - name: ALMADIA_USER
                value: root
              - name: ALMADIA_PASSWORD_FILE
                value: /etc/almadia/root/password
              - name: ETCDCTL_CACERT
                value: /etc/almadia/tls/client/ca.crt
              - name: AWS_ENDPOINT_URL
                value: https://store.example:9000
              - name: AWS_SERVER_SIDE_ENCRYPTION
                value: AES256
              - name: SSL_CERT_FILE
                value: /etc/almadia/s3/ca.crt
              envFrom:
              - secretRef:
                  name: s3
                  optional: true
              resources:
                limits:
                  memory: 1Gi
                requests:
                  cpu: 100m
                  memory: 256Mi
              volumeMounts:
              - mountPath: /etc/almadia/tls/client
                name: client-tls
                readOnly: true
              - mountPath: /etc/almadia/root
                name: root
                readOnly: true
              - mountPath: /etc/almadia/s3
                name: s3-ca
                readOnly: true
              - mountPath: /tmp
                name: tmp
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
            - name: root
              secret:
                items:
                - key: etcd-root-password
                  path: password
                secretName: root
            - name: s3-ca
              secret:
                items:
                - key: ca.crt
                  path: ca.crt
                optional: true
                secretName: s3-ca
            - emptyDir: {}
              name: tmp
---
# Source: almadia/templates/certificates.yaml
apiVersion: batch/v1
kind: CronJob
metadata:
  name: almadia-certificates
  labels:
    app.kubernetes.io/component: certificates
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  schedule: "@daily"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A hung Job would block all later ones.
      activeDeadlineSeconds: 14400
      backoffLimit: 4
      template:
        metadata:
          labels:
            app.kubernetes.io/name: almadia
            app.kubernetes.io/instance: almadia
            app.kubernetes.io/component: certificates
            almadia-client: "true"
        spec:
          restartPolicy: Never
          serviceAccountName: almadia-certificates
          enableServiceLinks: false
          securityContext:
            fsGroup: 10001
            fsGroupChangePolicy: OnRootMismatch
            runAsGroup: 10001
            runAsNonRoot: true
            runAsUser: 10001
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: certificates
              image: localhost/almadia/server:0.5.0
              imagePullPolicy: IfNotPresent
              terminationMessagePolicy: FallbackToLogsOnError
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop:
                  - ALL
                readOnlyRootFilesystem: true
              args:
              - renew-secrets
              - almadia
              - --days=90
              - --peer-name=almadia-peers
              - --peer-hosts=almadia-0.almadia-peers.default.svc.cluster.local,almadia-1.almadia-peers.default.svc.cluster.local,almadia-2.almadia-peers.default.svc.cluster.local,almadia-3.almadia-peers.default.svc.cluster.local,almadia-4.almadia-peers.default.svc.cluster.local,almadia-5.almadia-peers.default.svc.cluster.local,almadia-6.almadia-peers.default.svc.cluster.local,almadia-7.almadia-peers.default.svc.cluster.local,almadia-8.almadia-peers.default.svc.cluster.local
              - --server-hosts=localhost,127.0.0.1,almadia,almadia.default,almadia.default.svc,almadia.default.svc.cluster.local,almadia-leader,almadia-leader.default,almadia-leader.default.svc,almadia-leader.default.svc.cluster.local,almadia-peers,almadia-peers.default,almadia-peers.default.svc,almadia-peers.default.svc.cluster.local,*.almadia-peers,*.almadia-peers.default,*.almadia-peers.default.svc,*.almadia-peers.default.svc.cluster.local,almadia-0.almadia-peers.default.svc.cluster.local,almadia-1.almadia-peers.default.svc.cluster.local,almadia-2.almadia-peers.default.svc.cluster.local,almadia-3.almadia-peers.default.svc.cluster.local,almadia-4.almadia-peers.default.svc.cluster.local,almadia-5.almadia-peers.default.svc.cluster.local,almadia-6.almadia-peers.default.svc.cluster.local,almadia-7.almadia-peers.default.svc.cluster.local,almadia-8.almadia-peers.default.svc.cluster.local
              env:
              - name: POD_NAMESPACE
                value: default
              resources:
                limits:
                  memory: 256Mi
                requests:
                  cpu: 50m
                  memory: 64Mi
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
        - name: ALMADIA_USER
          value: root
        - name: ALMADIA_PASSWORD_FILE
          value: /etc/almadia/root/password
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
      - mountPath: /etc/almadia/root
        name: root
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
        - name: ALMADIA_USER
          value: root
        - name: ALMADIA_PASSWORD_FILE
          value: /etc/almadia/root/password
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
      - mountPath: /etc/almadia/root
        name: root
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
  - name: root
    secret:
      items:
      - key: etcd-root-password
        path: password
      secretName: root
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
        - name: ALMADIA_USER
          value: root
        - name: ALMADIA_PASSWORD_FILE
          value: /etc/almadia/root/password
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
      - mountPath: /etc/almadia/root
        name: root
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
        - name: ALMADIA_USER
          value: root
        - name: ALMADIA_PASSWORD_FILE
          value: /etc/almadia/root/password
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
      - mountPath: /etc/almadia/root
        name: root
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
  - name: root
    secret:
      items:
      - key: etcd-root-password
        path: password
      secretName: root
