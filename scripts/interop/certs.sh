# Starts a cluster with mutual TLS, and gives its client certificate to etcdctl and Patroni. Sourced after lib.sh.
# shellcheck shell=bash disable=SC2154

start_secure_cluster() {
    need openssl openssl
    start_cluster "$@" --tls mutual
    # Copies, because PostgreSQL's user cannot enter the launcher's directory.
    certs=$work/certs
    export ETCDCTL_CACERT=$certs/ca.crt ETCDCTL_CERT=$certs/patroni.crt ETCDCTL_KEY=$certs/patroni.key
    mkdir "$certs"
    cp "$(cluster get ca)" "$ETCDCTL_CACERT"
    cp "$(cluster get client_cert)" "$ETCDCTL_CERT"
    cp "$(cluster get client_key)" "$ETCDCTL_KEY"
}
