#!/usr/bin/env bash
# What the Dockerfile asks cargo for can be compiled: its own command line, up to the first crate, where a stand-in for
# the compiler stops it. (The whole build takes a quarter of an hour, and its base image cannot be had everywhere.)
set -euo pipefail
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
fail() { echo "image-build: $*" >&2; cat "$work/output" >&2; exit 1; }

# The questions that cargo has before it compiles are answered; the first crate is not compiled.
cat >"$work/rustc" <<'STUB'
#!/bin/sh
case " $* " in
    *" --print"* | *" -vV "*) exec "$@" ;;
    *) echo "reached the compiler" >&2; exit 1 ;;
esac
STUB
chmod +x "$work/rustc"
# Nothing is fetched for it.
mkdir "$work/bin"
printf '#!/bin/sh\n' >"$work/bin/rustup"
chmod +x "$work/bin/rustup"

# The last RUN instruction, its lines joined as Docker joins them.
command=$(sed -n '/^RUN target=/,/[^\\]$/p' Dockerfile | sed -e 's/^RUN //' -e 's/\\$//' | tr '\n' ' ')
[[ $command == *"cargo build"* ]] || { echo "image-build: the Dockerfile's build is not found" >&2; exit 1; }
PATH=$work/bin:$PATH RUSTC_WRAPPER=$work/rustc CARGO_TARGET_DIR=$work/target sh -c "$command" >"$work/output" 2>&1 && fail "the stand-in for the compiler was not asked"
grep -q "reached the compiler" "$work/output" || fail "cargo stops before it compiles anything"
diff <(sed '1,/^FROM scratch/d; s/--from=build //; s#/out/##' Dockerfile) <(sed '1,/^FROM/d' deploy/images/server.Dockerfile) >"$work/output" ||
    fail "the two Dockerfiles of the server make different images"
echo "image-build: the program can be built in a container"
