#!/usr/bin/env bash
# The console in headless Chromium, against a real cluster of three processes: what it shows before and after the leader is
# killed, a key's history, sign-in, the keyboard, light and dark, a phone's width; no error in the console, no breach of its policy.
# Takes the program from ALMADIA (default: target/debug/almadia). Screenshots go to the directory in
# ALMADIA_ARTEFACTS (default: target/console). ALMADIA_CONSOLE_LINGER=60 lets a minute pass before the leader dies, for pictures with
# some history. Exit code 3: Chromium cannot be had here, nothing was tested.
set -euo pipefail
cd "$(dirname "$0")/../.."

almadia=$(scripts/lib/binary.py)

source scripts/lib/tools.sh
need_packages chromium=chromium chromedriver=chromium-driver /usr/share/fonts/truetype/dejavu/DejaVuSans.ttf=fonts-dejavu-core
need_test_packages

artefacts=${ALMADIA_ARTEFACTS:-target/console}
mkdir -p "$artefacts"
exec "$python" scripts/console/browser.py "$almadia" "$(realpath "$artefacts")"
