# The static program from sources, so that the host needs no Rust; scripts/build-push.sh takes it out of the last stage. RUST is any image
# with Rust and Alpine's or Debian's packages, such as rust:1.95 or what scripts/rust-image.sh makes.
ARG RUST=rust:1.95-alpine
FROM ${RUST} AS build
# A C compiler and headers for the cryptography and the allocator that are not Rust.
RUN if command -v apk; then apk add --no-cache musl-dev gcc g++ make cmake perl; \
    else apt-get update && apt-get install -y --no-install-recommends musl-tools gcc g++ make cmake perl; fi
WORKDIR /source
COPY . .
# The target is named also where it is the compiler's own: only then are libraries of the compiler, which macros are, built apart.
RUN target=$(uname -m)-unknown-linux-musl && \
    if command -v rustup; then rustup target add "$target"; fi && \
    cargo build --release --locked --bin almadia --target "$target" && \
    install -D "target/$target/release/almadia" /out/almadia

FROM scratch
COPY --from=build /out/almadia /almadia
# Nothing runs in this image, but a container to copy from needs a command.
CMD ["/almadia"]
