#!/usr/bin/env bash
# Migrates from the real kine, on SQLite, PostgreSQL and MariaDB, with a real API server. Needs Go and a C compiler; the first
# build takes minutes. See lib.sh for ALMADIA. Arguments choose cases of kine/cases.py.
set -euo pipefail
# shellcheck source=scripts/interop/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

need python3 python3
need openssl openssl
need /usr/lib/postgresql postgresql
need /usr/sbin/mariadbd mariadb-server-core
need mariadb mariadb-client-core
find_almadia
command -v go >/dev/null || unavailable "kine needs Go to be built, and there is none"

# Go relinks a program only when it is out of date. Optimizing SQLite would take minutes.
programs=${XDG_CACHE_HOME:-$HOME/.cache}/almadia-tools/kine
cd "$checkout/scripts/interop/kine"
export CGO_ENABLED=1 CGO_CFLAGS=-O0
for flags in "" "-modfile=old.mod -tags=old"; do
    # shellcheck disable=SC2086 # The flags are separate words.
    go list -deps $flags . >/dev/null || unavailable "kine's modules cannot be downloaded"
done
go build -trimpath -ldflags '-s -w' -o "$programs/kine" .
go build -trimpath -ldflags '-s -w' -modfile=old.mod -tags=old -o "$programs/kine-old" .
cd "$OLDPWD"

ALMADIA=$almadia DATA_DIR=$work KINE_PROGRAMS=$programs PYTHONPATH=$checkout/scripts \
    python3 -B "$checkout/scripts/interop/kine/cases.py" "$@"
