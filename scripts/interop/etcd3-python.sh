#!/usr/bin/env bash
# Runs the tests of the Python client `etcd3` against a cluster of three members, and says how many passed. The tests come in
# the client's source package and call etcdctl as well.
# The bar: at least 78 of 82, and no failure but those named below.
#
#   scripts/interop/etcd3-python.sh            see lib.sh for SERVER, ALMADIA, …
set -euo pipefail
# shellcheck source=scripts/interop/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
# shellcheck source=scripts/interop/python.sh
. "$checkout/scripts/interop/python.sh"

client_version=0.12.0
bar=78
# The client is older than today's Pythons: the newest versions that its generated code (protobuf) and its locks (tenacity: newer
# ones make four lock tests fail, whatever the server) still work with.
packages=(protobuf==3.20.3 grpcio==1.86.1 tenacity==6.3.1 six==1.17.0 hypothesis==6.179.0 mock==5.2.0 pytest==9.2.0)
export PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION=python

# Patches a module "etcdrpc" that has never been importable by that name; fails before it asks the server.
expected_failures[TestClient::test_user_pwd_auth]="fails against etcd as well"

need pgrep procps
find_programs
install_suite etcd3 "$client_version" "${packages[@]}"

# Member names and the order of their flags are what the tests look for when they stop two of three.
start_cluster 3 pifpaf

tests=$work/etcd3-$client_version/tests/test_etcd3.py
# The client's default port is the server's address in half of the tests.
sed -i "s/port=2379/port=${client_urls[0]##*:}/" "$work/etcd3-$client_version/etcd3/client.py"
# Only this cluster's members may be stopped.
sed -i "s|--name pifpaf\[12\]|--name=pifpaf[12] --data-dir=$work/|" "$tests"
# Hypothesis has since become stricter about fixtures than these tests are.
sed -i -e 's/^from hypothesis import given, settings$/from hypothesis import HealthCheck, given, settings/' \
    -e 's/register_profile("default", deadline=None)/register_profile("default", deadline=None, suppress_health_check=list(HealthCheck))/' \
    "$tests"

cd "$work/etcd3-$client_version"
export PYTHON_ETCD_HTTP_URL=${client_urls[0]} TEST_ETCD_VERSION=v3.5.30
run_pytest 1500 tests
total=$(grep -c '    def test_' "$tests")

echo "etcd3 $client_version against $server: $passed of $total passed (bar $bar), $unexpected failed that should not"
require_bar "$bar"
