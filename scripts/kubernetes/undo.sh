# The row that undoes the deletion of a namespace on a cluster with kubelets. Sourced by run.sh, never run.
# lib.sh sets the variables, and wait_for calls the probe.
# shellcheck shell=bash disable=SC2154,SC2329

# A namespace with a StatefulSet and a retained volume is deleted. After the undo, its pod runs again and reads its file.
row_undo() {
    local token=order-$RANDOM
    kubectl create namespace shop >/dev/null
    kubectl -n shop apply -f - >/dev/null <<YAML
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: db }
spec:
  serviceName: db
  selector: { matchLabels: { app: db } }
  template:
    metadata: { labels: { app: db } }
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: db
          image: $client_image
          command: [sleep, "86400"]
          volumeMounts: [{ name: data, mountPath: /data }]
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
YAML
    wait_for 120 "the pod of the StatefulSet" kubectl -n shop exec db-0 -- sh -c "echo $token >/data/file"
    kubectl delete namespace shop --wait=false >/dev/null
    shop_is_gone() { kubectl get namespaces -o name >"$work/namespaces" && ! grep -qx namespace/shop "$work/namespaces"; }
    wait_for 180 "the deletion of the namespace" shop_is_gone
    XDG_STATE_HOME=$work in_control "$almadia" kube undo namespace/shop --yes --endpoints "$store" --timeout 60s || fail "the undo"
    wait_for 120 "the pod after the undo" kubectl -n shop exec db-0 -- true
    [ "$(kubectl -n shop exec db-0 -- cat /data/file)" = "$token" ] || fail "the pod does not read its file after the undo"
    kubectl delete namespace shop --wait=false >/dev/null
}
