"""Follows docs/operating/undo.md."""

from .backups import last_write_time, start_with_archive, stop_archive
from .lab import find


def test_deleted_key(lab):
    a = lab.members[0]
    start_with_archive(lab, lab["continuous-backup:follow"])
    # The cluster is younger than the example's ten minutes.
    time = last_write_time(lab)
    a.run("almadia del /app/config")
    find("delete /app/config", a.run(lab["undo:history"]))
    find("Nothing was written", a.run(lab["undo:plan"].replace("10m", time)))
    a.run(lab["undo:overview"].replace("10m", time))
    lab.check()

    stop_archive(lab)
    a.run(f"almadia del /app/config; almadia compact {lab.revision + 1}")
    a.run(lab["undo:from-archive"].replace("4711", lab.revision))
    lab.check()

    find("prefixes: /app/, /registry/", a.run(lab["retention:retention"]))
    a.run(f"almadia del /app/config; almadia compact {lab.revision + 1}")
    a.run(f"almadia undo /app/config --to-revision {lab.revision} --yes")
    lab.check()
    find("nothing is retained", a.run(lab["retention:erase"]))
