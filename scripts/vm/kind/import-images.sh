#!/bin/sh
# Imports the images of assemble.sh into the guest's Docker engine.
set -e
# debootstrap copies the host's name servers, which the guest cannot reach. This is Docker's bridge.
echo 'nameserver 172.17.0.1' >/etc/resolv.conf
systemctl start docker
docker import --change 'ENTRYPOINT ["/usr/local/bin/entrypoint", "/sbin/init"]' --change 'ENV container=docker' \
    /payload/node.tar node
# `docker import` cannot set this.
printf 'FROM node\nSTOPSIGNAL SIGRTMIN+3\n' | docker build --quiet --tag node -
docker import --change 'CMD ["/usr/local/bin/registry", "serve", "/registry.yaml"]' /payload/registry.tar registry:2
docker import /payload/base.tar base
