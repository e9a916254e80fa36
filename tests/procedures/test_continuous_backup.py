"""Follows docs/operating/continuous-backup.md."""

from .backups import last_write_time, restore, retire_cluster, start_with_archive, stop_archive


def test_to_a_point(lab):
    old_id = start_with_archive(lab, lab["continuous-backup:follow"])
    saved, time = lab.data, last_write_time(lab)
    lab.write()
    stop_archive(lab)
    lab.admin.run(lab["continuous-backup:list"])
    lab.admin.run(lab["continuous-backup:verify-archive"])
    retire_cluster(lab)
    restore(lab, lab["continuous-backup:restore-to-time"].replace("2026-03-01T09:30:00Z", time), saved, old_id)
