#!/usr/bin/env bash
# Stands in for a C compiler in a build that links nothing: creates the output file, empty.
set -eu
while [ $# -gt 0 ]; do
    if [ "$1" = -o ]; then : >"$2"; fi
    shift
done
