# Client and acceptance suite (`almadia check`, `almadia verify`) with a shell, and etcdctl. BASE is any image that has a shell.
ARG BASE=alpine:3.22
FROM ${BASE}
COPY licenses /licenses
COPY client/ /usr/local/
USER 10001:10001
CMD ["sh"]
