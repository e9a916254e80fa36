#!/usr/bin/env bash
# Plants a lost write beneath a test script, and requires that the CI runner fails at the first attempt.
#
#   scripts/tests/lost-write.sh CASE...
#
# Each case wraps a program that the script calls. Once, at a chosen call, the wrapper deletes a key whose write was
# acknowledged. A second attempt would pass, which is what the runner must not allow.
# shellcheck disable=SC2016 # The wrappers' code is quoted on purpose.
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/lib/tools.sh
source scripts/lib/outcome.sh
almadia=$(scripts/lib/binary.py)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# wrap NAME PROGRAM PATTERN CODE: creates $dir/bin/NAME. If its arguments match the regular expression, it runs the
# code before the program, until the code has succeeded once. `delete KEY FLAG...` succeeds if the key was there, and
# `argument FLAG` prints a flag's value in the wrapped call.
wrap() {
    {
        printf '#!/bin/bash\nreal=%q almadia=%q lost=%q pattern=%q\n' "$2" "$almadia" "$dir/lost" "$3"
        cat <<'WRAPPER'
arguments="$*"
argument() { [[ $arguments =~ $1[=\ ]([^ ]*) ]] && echo "${BASH_REMATCH[1]}"; }
delete() { env -i "$almadia" get "$@" && env -i "$almadia" del "$@"; }
WRAPPER
        printf 'if [ ! -e "$lost" ] && [[ $arguments =~ $pattern ]] && { %s; } >/dev/null 2>&1; then : >"$lost"; fi\n' "$4"
        printf 'exec "$real" "$@"\n'
    } >"$dir/bin/$1"
    chmod +x "$dir/bin/$1"
}

wrap_almadia() {
    wrap almadia "$almadia" "$@"
    export ALMADIA=$dir/bin/almadia
}

wrap_etcdctl() {
    [ -n "${ALMADIA_ETCDCTL_BIN:-}" ] || skip "ALMADIA_ETCDCTL_BIN and ALMADIA_ETCD_BIN are not set"
    wrap etcdctl "$ALMADIA_ETCDCTL_BIN" "$@"
    export ALMADIA_ETCDCTL_BIN=$dir/bin/etcdctl
}

wrap_on_path() {
    wrap "$1" "$(command -v "$1")" "${@:2}"
    PATH=$dir/bin:$PATH
}

# self_planting COMMAND MESSAGE: for a script that can plant the loss itself.
self_planting() { command="$1 2>&1 | awk '{ print } /$2/ { print >\"$dir/lost\" }'" message=$2; }

# plant CASE: sets `command`, and `message` to a regular expression for what it must report.
plant() {
    case $1 in
        releases)
            wrap_almadia '^get --prefix' 'delete key/7 --user root:rootpw --endpoints "$(argument --endpoints)"'
            command='scripts/releases/check.py $ALMADIA --release c171415' message='key/7.* (is lost|differ)' ;;
        lab)
            wrap_almadia '^get color' 'delete color --endpoints "$ALMADIA_ENDPOINTS"'
            command=scripts/tests/lab.sh message='block 1 has failed with exit code 4' ;;
        migration)
            wrap_etcdctl '60s get  --prefix$' 'delete key/2050 --endpoints "$(argument --endpoints)"'
            command=scripts/interop/migration.sh message='the clusters differ' ;;
        etcdctl)
            wrap_etcdctl '^get a -w fields' '[ "$SIDE" = almadia ] && delete a --endpoints "$M0"'
            command='scripts/interop/etcdctl.sh 02-put-del' message='wrong 1,' ;;
        move)
            wrap_etcdctl '^snapshot save' 'delete large/1 --user "root:p:4 ss" --endpoints "$(argument --endpoints)"'
            command='scripts/interop/move.sh snapshots' message='BROKEN: .* differ' ;;
        drill)
            wrap_almadia '^get drill/1 ' 'delete drill/1 --endpoints "$(argument --endpoints)"'
            command=scripts/monitoring/drill.sh message='FAILED: .*get.*drill/1' ;;
        backup)
            wrap_almadia '^snapshot save' 'delete 7 --endpoints "$(argument --endpoints)"'
            command=scripts/interop/backup.sh message='assert everything' ;;
        console)
            # The page reads the key, so a loop beside one member waits for it.
            wrap_almadia '^server .*--name=almadia-0' '(
                until delete console/history --endpoints "$(argument --listen-client-urls)"; do kill -0 $$ || exit; sleep 0.2; done
                : >"$lost") & false'
            command=scripts/console/browser.sh message='write is lost|AssertionError' ;;
        client-python)
            wrap_etcdctl 'put /doot/range19 ' 'delete /doot/range0 --endpoints "$PYTHON_ETCD_HTTP_URL"'
            command=scripts/interop/etcd3-python.sh message='FAILED TestEtcd3::test_get_prefix$' ;;
        containers)
            need_packages docker=docker.io
            wrap_on_path docker 'get --prefix load/' '"$real" "${@:1:$#-5}" del --prefix load/0/'
            command='ROWS="any_order roll" scripts/containers/run.sh' message='an acknowledged write is lost' ;;
        in-place)
            need_packages docker=docker.io
            wrap_on_path docker '^restart ' '"$real" exec "${!#}" etcdctl del color'
            command='ROWS=docker_run scripts/containers/in-place-of-etcd.sh' message='an acknowledged write is lost' ;;
        packages)
            wrap almadia "$almadia" '^get greeting' 'delete greeting --endpoints "$(argument --endpoints)"'
            local name
            name=almadia-0-linux-$(dpkg --print-architecture)
            tar -C "$dir" --transform "s|^|$name/|" -czf "$dir/$name.tar.gz" bin
            (cd "$dir" && sha256sum "$name.tar.gz" >SHA256SUMS)
            command="DIST=$dir scripts/dist/check.sh" message="FAILED: $name" ;;
        kubernetes)
            wrap_on_path nsenter 'get configmaps -l load=yes --chunk-size' '"$real" "${@:1:$#-8}" delete configmap load-1'
            command='ROWS=store_leader_killed scripts/kubernetes/run.sh' message='acknowledged objects are missing' ;;
        robustness) self_planting 'scripts/robustness/run.sh 1 -plant -test.run TestAlmadia' VIOLATION ;;
        programs) self_planting 'scripts/programs/run.py gateway --plant' 'acknowledged write lost' ;;
        *) fail "there is no case $1" ;;
    esac
}

# In a subshell, since `plant` changes the environment.
check() (
    dir=$work/$1
    mkdir -p "$dir/bin"
    plant "$1"
    # Each attempt that ends after the loss leaves a line. One that times out before the loss may be retried.
    echo "$1 | always | 300 | trap '[ ! -e $dir/lost ] || echo >>$dir/attempts' EXIT; $command" >"$dir/table"
    code=0
    FULL=0 ALMADIA_ARTEFACTS=$dir/artefacts python3 -B .ci/runner.py --table "$dir/table" >"$dir/output" 2>&1 || code=$?
    verdict=$(tail -n 1 "$dir/output")
    if [ ! -e "$dir/lost" ]; then
        tail -n 40 "$dir/output" >&2
        case $verdict in
            *"skipped: $1;"*) skip "the lost write in $1" ;;
            *"(exit code 75,"*) retryable "$1 timed out before the write was lost" ;;
            *) fail "$1: the wrapper lost no write" ;;
        esac
    fi
    if [ "$code" = 0 ] || [ "$(wc -l <"$dir/attempts")" != 1 ] || ! grep -qE "$message" "$dir/output"; then
        tail -n 40 "$dir/output" >&2
        fail "$1: the lost write must fail the run at once, with /$message/"
    fi
    echo "lost-write.sh: $1: caught at the first attempt"
)

[ $# -gt 0 ] || fail "usage: lost-write.sh CASE..."
for name in "$@"; do
    # Not `check || ...`, which would turn off `set -e` inside it.
    set +e
    (set -e; check "$name")
    code=$?
    set -e
    # A case that is skipped has said so.
    [[ $code = [03] ]] || exit "$code"
done
