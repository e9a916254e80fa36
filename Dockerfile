# The server's image from sources; the last stage equals deploy/images/server.Dockerfile. RUST is any image
# with Rust and Alpine's or Debian's packages, such as rust:1.100 or what scripts/rust-image.sh makes.
ARG RUST=docker.io/library/rust:1.100-alpine
FROM ${RUST} AS build
# A C compiler and headers for the cryptography and the allocator that are not Rust.
RUN if command -v apk; then apk add --no-cache musl-dev gcc g++ make cmake perl; \
    else apt-get update && apt-get install -y --no-install-recommends musl-tools gcc g++ make cmake perl; fi
WORKDIR /source
COPY . .
# The commit that `almadia --version` prints; the build context has no .git.
ARG SOURCE_COMMIT
# The target is named also where it is the compiler's own: only then are libraries of the compiler, which macros are, built apart.
RUN target=$(uname -m)-unknown-linux-musl && \
    if command -v rustup; then rustup target add "$target"; fi && \
    cargo build --release --locked --bin almadia --target "$target" && \
    install -D "target/$target/release/almadia" /out/almadia && \
    install -D -m 644 LICENSE /out/licenses/LICENSE && mkdir /out/data

FROM scratch
COPY --from=build /out/licenses /licenses
COPY --from=build /out/almadia /usr/local/bin/almadia
# A named volume takes its owner from here; Kubernetes sets it by fsGroup.
COPY --from=build --chown=10001:10001 /out/data /var/lib/almadia
USER 10001:10001
WORKDIR /var/lib/almadia
EXPOSE 2379 2380 2381
ENTRYPOINT ["/usr/local/bin/almadia"]
CMD ["server"]
