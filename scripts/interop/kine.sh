#!/usr/bin/env bash
# Migrates from the real kine, on SQLite, PostgreSQL and MariaDB, with a real API server. Needs Go and a C compiler; the first
# build takes minutes. Arguments choose cases of tests/interop/kine.
exec "$(dirname "$0")/../test.sh" --suite tests/interop/kine --jobs=10 "$@"
