#!/usr/bin/env bash
# `almadia backup` against a real S3 store, MinIO, that is full, busy or gone in turns. Exit code 3: MinIO cannot be had.
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/lib/tools.sh
minio=$(find_minio)
need_test_packages
MINIO=$minio PYTHONPATH=scripts PYTHONDONTWRITEBYTECODE=1 exec "$python" scripts/interop/backup.py
