# Variables and functions for the commands of .ci/run. Sourced before each stage.
# The runner sets CI_SEED, a number derived from the commit hash, and ALMADIA_ARTEFACTS.
# shellcheck shell=bash

# Nothing here may change how Cargo compiles, or CI would not share its artifacts with the everyday build.
export CARGO_TERM_COLOR=never RUST_BACKTRACE=1 PYTHONDONTWRITEBYTECODE=1
# With the same flags, all Go builds and go vet share their compiled packages.
export GOFLAGS="-trimpath ${GOFLAGS:-}"
release_binary=${ALMADIA:-$PWD/target/release/almadia}
export ALMADIA=${ALMADIA:-$PWD/target/debug/almadia}
# The start of a round of 20 seeds, beyond the 10,000 that FULL=1 runs.
export FRESH_SEED=$((10001 + CI_SEED * 20))
export LAST_RELEASE=a597d03
export TEST_FILTER=""
long_forms() {
    export FULL=1 ALMADIA_TEST_FULL=1 PROPTEST_CASES=4096 PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-$CI_SEED}
    # Their long forms fill a machine, so they have a stage of their own.
    TEST_FILTER="-- --skip hostile::"
}
if [ "${FULL:-0}" = 1 ]; then long_forms; fi
tools=$PWD/target/ci
cache=${XDG_CACHE_HOME:-$HOME/.cache}/almadia-tools/target

prepare() {
    cargo --version
    rustc --version
    (source scripts/lib/tools.sh && need_packages git=git cc=gcc /usr/include/stdio.h=libc6-dev ip=iproute2)
    cargo fetch --locked || return 75
    if [ "${CI:-}" = true ] && [ ! -e target ]; then reuse_dependencies; fi
}

# Keeps the compiled third-party crates between clean clones on one machine, which must run one clone at a time.
# Cargo judges the workspace's own crates by modification times, so those are always compiled again.
reuse_dependencies() {
    local profile
    mkdir target
    for profile in debug release sim models; do
        mkdir -p "$cache/$profile"
        ln -s "$cache/$profile" "target/$profile"
    done
    find "$cache" -mindepth 1 -maxdepth 4 -regextype posix-extended \
        -regex '.*/((lib)?(almadia|xtask|workspace.hack)[^/]*|incremental)' -prune -exec rm -rf {} +
}

# deny [OPTION...]
deny() {
    local binary
    if ! cargo deny --version >/dev/null 2>&1; then
        if binary=$(source scripts/lib/tools.sh && conda_program cargo-deny cargo-deny=0.19.0 2>/dev/null); then
            PATH=$PATH:${binary%/*}
        else
            cargo install cargo-deny --version 0.19.0 --locked --debug --root "$tools" --quiet || return 75
            PATH=$PATH:$tools/bin
        fi
    fi
    cargo deny "$@" --locked check --hide-inclusion-graph licenses bans sources
    if timeout 120 cargo deny fetch db >/dev/null 2>&1; then
        cargo deny "$@" --locked check --hide-inclusion-graph --disable-fetch advisories
    else
        echo "SKIPPED: advisories, whose database is unreachable"
    fi
}

# In the environment with the pinned packages.
pytest() { scripts/test.sh "$@"; }

use_release() { ALMADIA=$release_binary; }

prints_commit() {
    local version commit
    version=$(target/release/almadia --version) commit=$(git rev-parse HEAD)
    echo "$version"
    [[ $version = *"(commit ${commit:0:12})" ]] || { echo "FAILED: --version does not name the commit $commit"; return 1; }
}

# with_etcd COMMAND...: with Debian's etcd. Without it the command still runs, and leaves out its comparisons.
with_etcd() {
    if [ -x "$tools/etcd/bin/etcd" ] || scripts/fetch-etcd.sh "$tools/etcd"; then
        ALMADIA_ETCD_BIN=$tools/etcd/bin/etcd ALMADIA_ETCDCTL_BIN=$tools/etcd/bin/etcdctl "$@"
    else
        rm -rf "$tools/etcd"
        echo "SKIPPED: comparisons with Debian's etcd"
        "$@"
    fi
}

# with_etcd37 COMMAND...: with the etcd release that Almadia follows.
with_etcd37() {
    scripts/build-etcd.sh "$tools/etcd37" >/dev/null || return
    ALMADIA_ETCD_BIN=$tools/etcd37/bin/etcd ALMADIA_ETCDCTL_BIN=$tools/etcd37/bin/etcdctl "$@"
}

# The two suites with Rust clients share a target directory. It has no crate of this workspace, so clones share it too.
suite() { CARGO_TARGET_DIR=$cache-interop with_etcd "scripts/interop/$1.sh"; }

# scaled NUMBER: the length of a long search. A shortened search is recorded as a partial pass.
scaled() {
    local percent=${SEARCH_PERCENT:-100}
    [ "$percent" = 100 ] || echo "SKIPPED: $((100 - percent)) % of the search" >&2
    echo $(($1 * percent / 100))
}

# amplification history|fill SEED...
amplification() { pytest --suite tests/amplification/test_amplification.py -k "test_$1" "${@:2}"; }

# simulate COUNT OPTION...: seeds come in rounds of 20, so repeating every nineteenth covers all kinds.
simulate() { cargo sim --seconds 320 --jobs 2 --twice-every 19 --seeds "$@"; }

# more_seeds FIRST: the fixed seeds run in parts that fit into the rotation.
more_seeds() { simulate 80 --from "$1" --at-least-hours 7 --at-least-operations 340000 --at-least-demanded 20 --at-least-at-once 5 --every-fault; }

# all_seeds PART COUNT: each part has its own record, so that a failure or an interruption does not void the others.
all_seeds() {
    cargo sim --from $((($1 - 1) * $2 + 1)) --seeds "$2" --seconds 360 --jobs 2 --twice-every 19 --every-fault \
        --at-least-hours $(($2 / 10)) --at-least-operations $(($2 * 5000)) --at-least-demanded 20 --at-least-at-once 5
}

# search_planted_bugs PERCENT: finds that share of the bugs without their recorded runs. CI_SEED selects them.
search_planted_bugs() {
    cargo sim bugs | awk -v percent="$1" -v offset=$((CI_SEED % 100)) '(NR * percent + offset) % 100 < percent' |
        xargs --max-args 1 --max-procs 2 cargo sim mutants --all --bug
}

# model NAME [OPTION...]: the models have a workspace of their own, which the other stages do not lint.
model() {
    local manifest=--manifest-path=models/Cargo.toml package=almadia-$1-model
    local build=("$manifest" --quiet --locked --release --target-dir target/models)
    cargo fetch "$manifest" --locked || return 75
    cargo fmt "$manifest" --check --package "$package" --package almadia-model-search
    deny "$manifest"
    cargo clippy "${build[@]}" -- -D warnings
    cargo run "${build[@]}" --bin "$package" -- "${@:2}"
}

# fuzz SECONDS, soak SECONDS: for each target.
fuzz() {
    ALMADIA_FUZZ_SECONDS=$1 cargo test --workspace --test decoders -- --nocapture --test-threads=2
    ALMADIA_FUZZ_SECONDS=$1 cargo test --workspace --lib --test api fuzz:: -- --nocapture --test-threads=2
}
soak() { ALMADIA_SOAK_SECONDS=$1 cargo test --workspace --test cluster_processes soak:: -- --nocapture --test-threads=1; }

# For this machine only and without optimisation, in a third of the time of a release build.
quick_dist() { TRAIN=0 CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off scripts/dist.sh "$(uname -m)"; }

# With the binary that the release's packages contain.
static_containers() {
    mkdir -p "$tools/static"
    tar -C "$tools/static" --strip-components 1 -xf target/dist/almadia-*-linux-"$(dpkg --print-architecture)".tar.gz
    ALMADIA=$tools/static/bin/almadia with_etcd scripts/containers/run.sh
}

# mixed_cluster RELEASE: members of that release together with this one's.
mixed_cluster() {
    local old
    old=$(scripts/releases/build.sh "$1") || return
    pytest --suite tests/releases/test_upgrade.py "$1" --old="$old"
}
