#!/usr/bin/env python3
"""Lets a real etcd write the data directories in crates/almadia/tests/etcd_directories, replacing those there.

    scripts/etcd/write-directories.py DIR/bin        with etcd, etcdctl and etcdutl from scripts/build-etcd.sh

The space that etcd preallocates at the end of each file is left out.
"""

import shutil
import struct
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lib.cluster import Cluster, MemberSpec
from lib.process import run

OUTPUT = Path(__file__).resolve().parents[2] / "crates/almadia/tests/etcd_directories"
# Nothing listens on these ports.
THREE = ",".join(f"{name}=http://127.0.0.1:{port}" for port, name in enumerate("abc", 1))


def keep(directory: Path, name: str) -> None:
    for path in [directory / "member/snap/db", *directory.glob("member/wal/*.wal")]:
        data = path.read_bytes()
        if path.suffix == ".wal":
            length = len(data.rstrip(b"\0"))
            data = data[: length + 16 - length % 8]
        else:
            # bbolt's two meta pages have the page size and the number of pages in use.
            (page_bytes,) = struct.unpack_from("<I", data, 24)
            pages = max(struct.unpack_from("<Q", data, meta + 56)[0] for meta in (0, page_bytes))
            data = data[: pages * page_bytes]
        target = OUTPUT / name / path.relative_to(directory / "member")
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_bytes(data)


def main(tools: Path) -> None:
    shutil.rmtree(OUTPUT, ignore_errors=True)
    etcd = MemberSpec(binary=str(tools / "etcd"))
    for color, members in [("red", "ab"), ("tan", "c")]:
        with Cluster([etcd]) as cluster:
            cluster.start()
            cluster[0].put("color", color)
            snapshot = cluster.root / "snapshot.db"
            run(tools / "etcdctl", f"--endpoints={cluster.endpoints}", "snapshot", "save", snapshot)
            restore = [tools / "etcdutl", "snapshot", "restore", snapshot]
            for name in members:
                url = dict(entry.split("=") for entry in THREE.split(","))[name]
                flags = [f"--name={name}", f"--initial-cluster={THREE}", f"--initial-advertise-peer-urls={url}"]
                run(*restore, f"--data-dir={cluster.root / name}", *flags)
                keep(cluster.root / name, f"restored-{color}-{name}")
            if color == "red":
                run(*restore, f"--data-dir={cluster.root}/alone")
                keep(cluster.root / "alone", "restored-red-alone")
                cluster[0].stop()
                keep(cluster[0].data_dir, "stopped-red-alone")
    with Cluster([MemberSpec(binary=etcd.binary, flags=["--backend-batch-interval=1h"])]) as cluster:
        cluster.start()
        cluster[0].put("color", "red")
        cluster[0].kill()
        keep(cluster[0].data_dir, "killed-alone")
    with Cluster([etcd] * 2) as cluster:
        cluster.start()
        cluster[0].stop()
        keep(cluster[0].data_dir, "stopped-one-of-two")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(Path(sys.argv[1]))
