#!/usr/bin/env bash
# Stands in for a C compiler in a build that links nothing: creates the output file, empty.
set -eu
# A compiler that accepts this flag is taken for MSVC.
[ "${1:-}" != "-?" ]
while [ $# -gt 0 ]; do
    if [ "$1" = -o ]; then : >"$2"; fi
    shift
done
