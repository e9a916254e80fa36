# What the suites of real clients share: tools by package name, a cluster of either server on free loopback ports, its end.
# Sourced, never run. It touches nothing outside the work directory, and ends only processes that it started, by id.
#
# Environment, all optional:
#   SERVER=almadia|etcd       whom to test (default almadia); etcd is there to compare with
#   ALMADIA=FILE              the program (default: target/debug/almadia)
#   ALMADIA_ETCD_BIN, ALMADIA_ETCDCTL_BIN   etcd's programs (default: fetched with scripts/fetch-etcd.sh)
#   KEEP=1                    leave the work directory in place and print its name
# shellcheck shell=bash

# etcd reads every ETCD_ variable as a flag and etcdctl every ETCDCTL_ one: what the caller's shell holds must not leak in.
for variable in $(compgen -e | grep -E '^ETCD(CTL)?_' || true); do unset "$variable"; done

server=${SERVER:-almadia}
checkout=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
work=$(mktemp -d)

fail() { echo "interop: $*" >&2; exit 1; }
# What this machine cannot give: told apart from a failure by the exit code 3.
unavailable() { echo "interop: SKIPPED: $*" >&2; exit 3; }
# A missed deadline or a failed set-up: the only failure that .ci/run retries.
retryable() {
    if grep -s 'panicked at' "$work"/*.log >&2; then fail "$*, after a member crashed"; fi
    echo "interop: RETRYABLE: $*" >&2
    exit 75
}
# A broken promise, such as an acknowledged row that is gone.
broken() { echo "interop: BROKEN: $*" >&2; exit 4; }
say() { echo "interop: $*"; }

# fail_by_causes WHAT CAUSES [PATTERN]: ends a suite whose tests failed, given one line for each failure. It is retryable
# only if every line names a timeout, or matches the pattern.
fail_by_causes() {
    local timeouts="deadline.?(has )?(exceeded|elapsed)|timed.?out|Timeout(Error|Exception|Expired)${3:+|$3}"
    if [ -n "$2" ] && ! grep -qviE "$timeouts" <<<"$2"; then retryable "$1, all by timeouts"; fi
    fail "$1"
}

case $server in almadia | etcd) ;; *) fail "SERVER is \"$server\"; it can be almadia or etcd" ;; esac

# What a suite has to end itself, a function's name; it runs before the members are ended, and its own code means nothing.
at_exit=true

clean_up() {
    local code=$?
    trap - EXIT INT TERM
    "$at_exit" || true
    for cluster_dir in "$work"/*.cluster; do [ ! -d "$cluster_dir" ] || cluster down || true; done
    if [ "${KEEP:-0}" = 1 ]; then say "kept $work"; else rm -rf "$work"; fi
    exit "$code"
}
trap clean_up EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

# need COMMAND-OR-FILE PACKAGE: installs Debian's PACKAGE when that is not there.
need() { (. "$checkout/scripts/lib/tools.sh" && need_packages "$1=$2") || exit; }

# Sets `etcd`, `etcdctl` and, if it is the one to be tested, `almadia`; prints their versions.
find_programs() {
    need python3 python3
    etcd=${ALMADIA_ETCD_BIN:-}
    etcdctl=${ALMADIA_ETCDCTL_BIN:-}
    if [ -z "$etcd" ] || [ -z "$etcdctl" ]; then
        "$checkout/scripts/fetch-etcd.sh" "$work/etcd" >"$work/fetch.log" || { cat "$work/fetch.log" >&2; unavailable "no etcd"; }
        etcd=$work/etcd/bin/etcd etcdctl=$work/etcd/bin/etcdctl
    fi
    # Not through links: one program may be both, by the name that it is called.
    etcd=$(realpath -s "$etcd") etcdctl=$(realpath -s "$etcdctl")
    # The suites call it by name.
    mkdir -p "$work/bin"
    printf '#!/bin/sh\nexec "%s" "$@"\n' "$etcdctl" >"$work/bin/etcdctl"
    chmod +x "$work/bin/etcdctl"
    export PATH="$work/bin:$PATH" ETCDCTL_API=3
    say "etcdctl: $(head -n 1 <<<"$(etcdctl version)")"
    if [ "$server" = etcd ] || [ "${1:-}" = both ]; then say "etcd: $(head -n 1 <<<"$("$etcd" --version)")"; fi
    if [ "$server" = almadia ]; then find_almadia; fi
}

find_almadia() {
    almadia=$("$checkout/scripts/lib/binary.py")
    say "almadia: $("$almadia" --version)"
}

# cluster COMMAND [ARGUMENT…]: a command of scripts/lib/launch.py, for the cluster that was started last.
cluster() { "$checkout/scripts/lib/launch.py" "$1" "$cluster_dir" "${@:2}"; }

# start_cluster COUNT PREFIX [OPTION…]: members PREFIX0, PREFIX1, … of `server`, with these options of `launch.py up`. Sets
# client_urls. Settings that only one server has go by --env, because both ignore unknown variables.
start_cluster() {
    cluster_dir=$work/$2.cluster
    cluster up --owner $$ --size "$1" --prefix "$2" --directory "$work" --binary "${!server}" "${@:3}" >/dev/null
    IFS=, read -r -a client_urls <<<"$(cluster get endpoints)"
}
