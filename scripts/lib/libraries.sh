#!/usr/bin/env bash
# Prints a line "FILE PLACE" for the loader and each library of a program; nothing for a static one.
#
#   scripts/lib/libraries.sh PROGRAM
#
# PLACE is the file's path in an image or a guest. Those lack this machine's ld.so.cache, so a library from outside the
# loader's own directories, such as the libgcc of a separately installed compiler, goes to /usr/lib.
set -euo pipefail

{
    ldd "$1" || true
    # ldd does not list the loader of a program that uses no library.
    readelf -l "$1" | sed -n 's/.*interpreter: \(.*\)]/\1/p' || true
} 2>/dev/null | awk '
    $1 ~ /^\// { print $1, $1; next }
    $2 == "=>" && $3 ~ /^\// { print $3, ($3 ~ /^(\/usr)?\/lib/ ? $3 : "/usr/lib/" $1) }' | sort -u
