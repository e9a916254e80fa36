#!/usr/bin/env bash
# Runs pytest with the packages of tests/requirements.txt, which it installs once. See tests/README.md.
#
#   scripts/test.sh [PYTEST-ARGUMENT...]
#   scripts/test.sh --suite tests/PATH [OPTION | CASE]...      selects cases by name, from any directory
set -euo pipefail
root=$(realpath "$(dirname "$0")/..")
# shellcheck source=lib/tools.sh
source "$root/scripts/lib/tools.sh"

environment=pytest-$(cksum <"$root/tests/requirements.txt" | cut -d ' ' -f 1)
if [ ! -e "$tools_cache/$environment/installed" ]; then
    need_python_packages "$environment" --requirement "$root/tests/requirements.txt"
    touch "$tools_cache/$environment/installed"
fi
if [ "${1:-}" = --suite ]; then set -- "$root/$2" --suite "${@:3}"; fi
exec "$tools_cache/$environment/bin/python" -P -m pytest --config-file="$root/pytest.ini" --timeout=3600 "$@"
