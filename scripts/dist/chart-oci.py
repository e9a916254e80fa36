#!/usr/bin/env python3
"""Wraps the packaged chart into an OCI archive; Helm itself writes that form only to a registry.

    chart-oci.py CHART.tgz VERSION ARCHIVE
"""

import hashlib
import io
import json
import pathlib
import sys
import tarfile

MANIFEST = "application/vnd.oci.image.manifest.v1+json"
chart, version, path = sys.argv[1:]


def encode(**fields):
    return json.dumps(fields).encode()


def add(name, content):
    entry = tarfile.TarInfo(name)
    entry.size = len(content)
    archive.addfile(entry, io.BytesIO(content))


def blob(media_type, content):
    digest = hashlib.sha256(content).hexdigest()
    add(f"blobs/sha256/{digest}", content)
    return {"mediaType": media_type, "digest": f"sha256:{digest}", "size": len(content)}


with tarfile.open(path, "w") as archive:
    # skopeo gives a directory that has no entry to root, which fails for any other user.
    for name in ("blobs", "blobs/sha256"):
        directory = tarfile.TarInfo(name)
        directory.type, directory.mode = tarfile.DIRTYPE, 0o755
        archive.addfile(directory)
    config = blob("application/vnd.cncf.helm.config.v1+json", encode(apiVersion="v2", name="almadia", version=version, appVersion=version))
    layer = blob("application/vnd.cncf.helm.chart.content.v1.tar+gzip", pathlib.Path(chart).read_bytes())
    manifest = blob(MANIFEST, encode(schemaVersion=2, mediaType=MANIFEST, config=config, layers=[layer]))
    add("index.json", encode(schemaVersion=2, manifests=[manifest | {"annotations": {"org.opencontainers.image.ref.name": version}}]))
    add("oci-layout", encode(imageLayoutVersion="1.0.0"))
