# Stands in for etcd's own image: the same names in the same places, root as there, no entry point, so that a `docker run` line, a
# compose file or a static pod needs no other change. Built by scripts/build-push.sh.
ARG BASE=scratch
FROM ${BASE}
COPY licenses /licenses
COPY etcd/ /
WORKDIR /var/lib/etcd
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]
