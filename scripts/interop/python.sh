# What the suites that come in a Python source package share: their packages in an environment of their own, the package unpacked,
# and what pytest's last lines say. Sourced after lib.sh.
# shellcheck shell=bash disable=SC2154

export PIP_DISABLE_PIP_VERSION_CHECK=1
# Tests that may fail, by name with what is wrong; set by the suite.
declare -A expected_failures=()

# install_suite NAME VERSION PACKAGE…: these packages (the build tools first) in $work/venv, and NAME's source in $work/NAME-VERSION.
install_suite() {
    local name=$1 version=$2
    shift 2
    need python3 python3
    python3 -c 'import venv, ensurepip' 2>/dev/null || need /nonexistent python3-venv
    {
        python3 -m venv "$work/venv" &&
            "$work/venv/bin/pip" install --quiet setuptools==84.2.1 wheel==0.48.0 pbr==7.1.3 &&
            "$work/venv/bin/pip" install --quiet "$@" &&
            "$work/venv/bin/pip" download --quiet --no-deps --no-binary :all: --no-build-isolation --dest "$work" "$name==$version"
    } >"$work/pip.log" 2>&1 || { tail -n 5 "$work/pip.log" >&2; unavailable "the Python packages cannot be installed"; }
    tar -xzf "$work/$name-$version.tar.gz" -C "$work"
    say "python: $("$work/venv/bin/python" --version); $("$work/venv/bin/pip" freeze | tr '\n' ' ')"
}

# run_pytest SECONDS ARGUMENT…: runs them and reads what came out: sets `passed`, `skipped`, and `unexpected` (failures that are not
# in expected_failures), and prints the failures.
run_pytest() {
    local seconds=$1
    shift
    # After SIGINT pytest still lists its failures, and in a wide terminal it does not cut their messages.
    pytest_code=0
    COLUMNS=1000 timeout --foreground --signal INT --kill-after 60 "$seconds" "$work/venv/bin/python" -m pytest -q --tb=short \
        --disable-warnings -rfE -p no:cacheprovider -o console_output_style=classic "$@" >"$work/pytest.txt" 2>&1 || pytest_code=$?
    read_pytest
}

read_pytest() {
    local last failures name
    # "N failed, M passed, …"; an error while cleaning up counts as a failure of its test.
    last=$(tail -n 1 "$work/pytest.txt")
    passed=$(grep -o '[0-9]* passed' <<<"$last" | cut -d ' ' -f 1 || true)
    skipped=$(grep -o '[0-9]* skipped' <<<"$last" | cut -d ' ' -f 1 || true)
    failures=$(sed -n 's/^\(FAILED\|ERROR\) [^:]*::\([^ ]*\).*/\2/p' "$work/pytest.txt" | sort -u)
    unexpected=0 causes=()
    if [ "$pytest_code" = 124 ]; then causes=("pytest timed out"); fi
    for name in $failures; do
        if [ -n "${expected_failures[$name]:-}" ]; then
            say "expected to fail: $name (${expected_failures[$name]})"
        else
            unexpected=$((unexpected + 1))
            say "FAILED $name"
            # The first line of the message, without the test's name, which may contain "timed_out".
            mapfile -t -O "${#causes[@]}" causes < <(grep -E '^(FAILED|ERROR) ' "$work/pytest.txt" | grep -F "::$name" | cut -d ' ' -f 3- | sed 's/^$/unknown/')
        fi
    done
    for name in "${!expected_failures[@]}"; do
        grep -qx "$name" <<<"$failures" || say "expected to fail, but passed: $name"
    done
    if [ "$unexpected" -gt 0 ] || [ -z "$passed" ]; then grep -v '^ *warnings.warn' "$work/pytest.txt" | tail -n 150; fi
    passed=${passed:-0} skipped=${skipped:-0}
}

# require_bar COUNT: that many tests must have passed, and none failed unexpectedly.
require_bar() {
    if [ "$passed" -ge "$1" ] && [ "$unexpected" -eq 0 ]; then return 0; fi
    fail_by_causes "$passed tests passed, $unexpected failed" "$(printf '%s\n' "${causes[@]}")"
}
