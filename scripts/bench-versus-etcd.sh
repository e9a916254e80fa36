#!/bin/sh
exec "$(dirname "$0")/bench.py" versus-etcd "$@"
