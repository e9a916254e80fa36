#!/usr/bin/env bash
# Runs pytest with the packages of tests/requirements.txt, which it installs once. See tests/README.md.
#
#   scripts/test.sh [PYTEST-ARGUMENT...]
#   scripts/test.sh [--release] --suite tests/PATH [OPTION | CASE]...
#
# The second form selects cases by name, from any directory. With --release, ALMADIA defaults to the release build.
set -euo pipefail
root=$(realpath "$(dirname "$0")/..")
# shellcheck source=lib/tools.sh
source "$root/scripts/lib/tools.sh"

need_test_packages
pytest=("$python" -P -m pytest --config-file="$root/pytest.ini" --timeout=3600)
if [ "${1:-}" = --release ]; then
    ALMADIA=${ALMADIA:-$(realpath -ms "${CARGO_TARGET_DIR:-$root/target}/release/almadia")}
    export ALMADIA
    shift
fi
if [ "${1:-}" = --suite ]; then
    set -- "$root/$2" --suite "${@:3}"
    if [[ " $* " =~ \ (-h|--help)\  ]]; then
        echo "Options of all suites, besides those of pytest:"
        "${pytest[@]}" "$1" --help | sed -n '/^almadia:/,/^$/{/^almadia:/!p}'
        echo "Cases, as MODULE/CASE; either part also selects them:"
        "${pytest[@]}" "$1" --collect-only --override-ini=verbosity_test_cases=-1 |
            sed -n 's|.*/test_\(.*\)\.py::test_\([^]]*\).*|  \1/\2|p' | tr '_[' '-'
        exit
    fi
fi
exec "${pytest[@]}" "$@"
