# Prints the logs that explain a failed run on the cluster of lib.sh. Sourced, never run.
# The logs come from the machines' disks, because the API server may be what failed.
# shellcheck shell=bash

# print_failure_logs EXIT-CODE WORK-DIRECTORY: prints nothing for a run that passed, was skipped or was interrupted.
print_failure_logs() {
    local pods log
    case $1 in 0 | 3 | 130 | 143) return 0 ;; esac
    compgen -G "$2/machine-*/kubelet.log" >/dev/null || return 0
    pods=$(healthy_pods 2>/dev/null) || echo "The API server does not answer, so the logs of all containers follow."
    for log in "$2"/machine-*/log/pods/*/*/*.log; do
        if [ ! -e "$log" ] || grep -qxF "$(basename "${log%/*/*}" | cut -d_ -f1,2)" <<<"$pods"; then continue; fi
        echo "--- ${log#"$2"/}"
        tail -n 40 "$log"
    done
    echo "--- the addresses of the pods, and those that DNS has"
    kubectl get pods,endpointslices --all-namespaces --request-timeout 5s --output wide || true
    echo "--- the volume claims, and why pods were not scheduled"
    kubectl get persistentvolumeclaims --all-namespaces --request-timeout 5s || true
    kubectl get events --all-namespaces --request-timeout 5s --field-selector reason=FailedScheduling || true
    for log in "$2"/{kube-controller-manager,kube-scheduler,coredns}.log; do
        if [ -e "$log" ]; then tail --verbose -n 20 "$log"; fi
    done
    # A container that could not be created has no log of its own.
    for log in "$2"/machine-*/kubelet.log; do
        echo "--- the last error from each source line in ${log#"$2"/}"
        tac "$log" | awk '/^[EF][0-9]+ / && !seen[$4]++ && ++count <= 10' | tac
    done
} >&2

# Prints NAMESPACE_NAME for each pod that is ready or has succeeded, and has had no restart.
healthy_pods() {
    kubectl get pods --all-namespaces --request-timeout 5s --output json | jq --raw-output '
        .items[]
        | select(.status.phase == "Succeeded" or any(.status.conditions[]?; .type == "Ready" and .status == "True"))
        | select(all(.status.containerStatuses[]?; .restartCount == 0))
        | "\(.metadata.namespace)_\(.metadata.name)"'
}
