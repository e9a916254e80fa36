#!/usr/bin/env bash
# Upgrades a cluster of an earlier release to a binary, with the checks of `check.py --old`, outside the checkout.
#
#   scripts/releases/upgrade.sh COMMIT BINARY
set -euo pipefail
here=$(realpath "$(dirname "$0")")
new=$(realpath "${2:?usage: upgrade.sh COMMIT BINARY}")
old=$("$here/build.sh" "$1")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
env -C "$work" "$here/check.py" "$new" --old "$old" --release "$1"
