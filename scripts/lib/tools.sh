# Programs and Python packages that the scripts for images, chart and containers need, by name and version from the ordinary
# registries, kept in a cache so that a second run installs nothing. Sourced, never run. What cannot be had ends the script with
# exit code 3 after saying so.
# shellcheck shell=bash

tools_cache=${XDG_CACHE_HOME:-$HOME/.cache}/almadia-tools
tools_checkout=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")
helm_version=v3.19.0
kubernetes_validate_version=1.37.0

unavailable() { echo "$(basename "$0"): SKIPPED: $*" >&2; exit 3; }

# need_packages COMMAND-OR-FILE=PACKAGE …: installs Debian's packages for what is missing.
need_packages() {
    local pair missing=()
    for pair in "$@"; do
        if ! command -v "${pair%%=*}" >/dev/null && ! [ -e "${pair%%=*}" ]; then missing+=("${pair#*=}"); fi
    done
    if [ "${#missing[@]}" -eq 0 ]; then return 0; fi
    command -v apt-get >/dev/null || unavailable "missing ${missing[*]}, and this machine has no apt-get"
    echo "installing ${missing[*]}"
    local log
    log=$(mktemp)
    { apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -qy -o DPkg::Lock::Timeout=600 --no-install-recommends "${missing[@]}"; } >"$log" 2>&1 ||
        { tail -n 5 "$log" >&2; unavailable "cannot install ${missing[*]}"; }
    rm -f "$log"
}

# Sets `helm`: the pinned version, from conda-forge or built from its source once. Set HELM to use another one.
need_helm() {
    helm=${HELM:-$tools_cache/helm-$helm_version/helm}
    if [ -x "$helm" ]; then return 0; fi
    local found
    if found=$(conda_program helm "kubernetes-helm=${helm_version#v}" 2>/dev/null); then helm=$found; return 0; fi
    command -v go >/dev/null || unavailable "helm $helm_version needs Go to be built, and there is none; set HELM=PROGRAM"
    echo "building helm $helm_version (minutes, once)"
    local log
    log=$(mktemp)
    GOBIN=$(dirname "$helm") go install "helm.sh/helm/v3/cmd/helm@$helm_version" >"$log" 2>&1 ||
        { tail -n 5 "$log" >&2; unavailable "helm $helm_version cannot be built"; }
    rm -f "$log"
}

# The same where any version will do: the one that is installed, if there is one.
need_any_helm() {
    helm=${HELM:-$(command -v helm || true)}
    if [ -z "$helm" ]; then need_helm; fi
}

# Read on demand: scripts that need no Python also run in a copy of this directory alone.
python_version() { cat "$tools_checkout/.python-version"; }

need_python() {
    local version
    version=$(python_version) || exit
    python3 -c "import sys; sys.exit(sys.version_info < (${version/./, }))" 2>/dev/null ||
        unavailable "python3 must be Python $version or later"
}

# need_python_packages NAME PACKAGE==VERSION…: sets `python` to one that has them.
need_python_packages() {
    local environment
    environment=$tools_cache/python-$(python_version)/$1
    python=$environment/bin/python
    { [ -x "$environment/bin/pip" ] || { need_python && python3 -m venv "$environment"; }; } &&
        "$python" -m pip install --quiet --disable-pip-version-check "${@:2}" || unavailable "${*:2} cannot be installed"
}

# Sets `python` to one that has the packages of tests/requirements.txt.
need_test_packages() {
    local requirements=$tools_checkout/tests/requirements.txt name
    name=pytest-$(cksum <"$requirements" | cut -d ' ' -f 1)
    python=$tools_cache/python-$(python_version)/$name/bin/python
    if [ ! -e "$python.installed" ]; then
        need_python_packages "$name" --requirement "$requirements"
        touch "$python.installed"
    fi
}

need_schemas() { need_python_packages "schemas-$kubernetes_validate_version" "kubernetes-validate==$kubernetes_validate_version"; }

# conda_program NAME PACKAGE=VERSION: prints the path of conda-forge's build.
conda_program() {
    local program=$tools_cache/${2/=/-}/bin/$1
    if [ -x "$program" ]; then echo "$program"; return 0; fi
    command -v micromamba >/dev/null || unavailable "$2 needs micromamba to be installed, and there is none"
    micromamba create --quiet --yes --prefix "${program%/bin/*}" --channel conda-forge "$2" >/dev/null || unavailable "$2 cannot be installed"
    echo "$program"
}

find_helm4() { conda_program helm kubernetes-helm=4.2.0; }
find_minio() { conda_program minio minio-server=2025.01.20.14.49.07; }

# manual_step PAGE NAME: prints the commands that follow <!-- step: NAME --> on that page.
manual_step() { sed -n "/^<!-- step: $2 -->/,/^\`\`\`\$/p" "$1" | sed '1,2d;$d' | grep . || { echo "$1 has no step $2" >&2; return 1; }; }
