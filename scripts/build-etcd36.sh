#!/usr/bin/env bash
# Builds etcd, etcdctl and etcdutl 3.6 into DIR/bin, as scripts/build-etcd.sh does for 3.7. Exit code 3: no Go or modules.
set -euo pipefail

version=3.6.14
[ $# -eq 1 ] || { echo "usage: scripts/build-etcd36.sh DIR" >&2; exit 2; }
mkdir -p "$1/bin" "$1/source"
cp "$(dirname "${BASH_SOURCE[0]}")/etcd/main.go" "$1/source"
cd "$1/source"

# Go selects the dependencies that these releases name, so the version pins them all.
{
    echo "module almadia/etcd36"
    printf "require go.etcd.io/etcd/%s/v3 v$version\n" etcdctl etcdutl server
} >go.mod
go get . || { echo "build-etcd36: SKIPPED: Go or etcd's modules are unavailable" >&2; exit 3; }
go build -trimpath -ldflags '-s -w' -o ../bin/etcd .
ln -sf etcd ../bin/etcdctl
ln -sf etcd ../bin/etcdutl
