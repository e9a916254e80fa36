# Written by `UPDATE=1 scripts/chart/check.sh` from deploy/chart with its default values; change it there.
---
apiVersion: v1
kind: Pod
metadata:
  name: almadia-test
  labels:
    app.kubernetes.io/name: almadia-test
    almadia-client: 'true'
spec:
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
    command:
    - sleep
    - infinity
    env:
    - name: POD_NAMESPACE
      valueFrom:
        fieldRef:
          fieldPath: metadata.namespace
    - name: ALMADIA_ENDPOINTS
      value: http://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://almadia-1.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379,http://almadia-2.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
    resources:
      requests:
        cpu: 50m
        memory: 64Mi
      limits:
        memory: 256Mi
    securityContext:
      allowPrivilegeEscalation: false
      capabilities:
        drop:
        - ALL
      readOnlyRootFilesystem: true
  restartPolicy: Always
