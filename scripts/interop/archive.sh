#!/usr/bin/env bash
# `almadia backup follow` against a real S3 store, MinIO, while the job, the store and members fail in turns.
# Exit code 3: MinIO or age is unavailable.
exec "$(dirname "$0")/../test.sh" --suite tests/interop/test_archive.py "$@"
