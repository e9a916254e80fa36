"""Takes backups into MinIO, through a proxy that can answer 503, and restores them. MIB sets the size. Called by backup.sh."""

import base64
import contextlib
import functools
import http.client
import http.server
import json
import os
import re
import subprocess
import threading
import time

from lib.member import ALMADIA, Member, free_url
from lib.outcome import make_timeouts_retryable, wait_for
from minio import Minio, MinioAdmin
from minio.credentials import StaticProvider
from minio.objectlockconfig import ObjectLockConfig

USER, SECRET = "backups", os.urandom(12).hex()
STORE = free_url().removeprefix("http://")
DOMAIN = "store.invalid"
FOLDER = "años & días"
PLACE = f"s3://bucket/{FOLDER}"
MIB = int(os.environ.get("MIB", 40))


class Proxy(http.server.BaseHTTPRequestHandler):
    is_busy, refused = False, threading.Event()

    def forward(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if Proxy.is_busy and "partNumber=2" in self.path:
            Proxy.refused.set()
            return self.send_error(503)
        with contextlib.closing(http.client.HTTPConnection(STORE)) as store:
            store.request(self.command, self.path, body, dict(self.headers))
            answer = store.getresponse()
            self.send_response_only(answer.status)
            for name, value in answer.getheaders():
                if name != "Transfer-Encoding":
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(answer.read())

    do_GET = do_PUT = do_POST = do_DELETE = forward

    def log_message(self, *_):
        pass


def begin(*arguments, **settings):
    # As from a Secret that was made of a file from Windows.
    environment = {"AWS_ACCESS_KEY_ID": USER, "AWS_SECRET_ACCESS_KEY": SECRET + "\r\n", "AWS_ENDPOINT_URL": f"http://{STORE}", "TMPDIR": member.root}
    command = [ALMADIA, "backup", *arguments, "--endpoints", member.url, "--timeout=1m", "--output=json"]
    return subprocess.Popen(command, env=environment | settings, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def backup(*arguments, **settings):
    command = begin(*arguments, **settings)
    output, errors = command.communicate()
    assert command.returncode == 0, errors
    return json.loads(output)


def metric(name):
    return int(re.search(rf"^{re.escape(name)} (\d+)", member.http.open(f"{member.url}/metrics").read().decode(), re.MULTILINE)[1])


def fails(words, *arguments, **settings):
    """It names the cause, loses no backup, and shows in the metrics as a failure only."""
    state = lambda: (backup("list", PLACE), metric("almadia_last_backup_timestamp_seconds"))
    before = state()
    time.sleep(1)
    begun, command = int(time.time()), begin(*arguments, "--retry-for=1s", **settings)
    errors = command.communicate()[1]
    assert command.returncode in (1, 2) and re.search(words, errors.splitlines()[-1]) and SECRET not in errors, errors
    assert state() == before
    assert metric(f'almadia_backup_job_timestamp_seconds{{result="failure",task="{arguments[0]}"}}') >= begun
    print("backup: told:", errors.splitlines()[-1])


def retention_and_encryption():
    names = [backup("create", place, "--keep=2", AWS_SERVER_SIDE_ENCRYPTION="AES256")["name"] for place in (PLACE, PLACE + "/", "S" + PLACE[1:])]
    assert [one["name"] for one in backup("list", PLACE)] == names[1:]
    assert s3.stat_object("bucket", f"{FOLDER}/{names[2]}").metadata["x-amz-server-side-encryption"] == "AES256"
    assert metric("almadia_last_backup_timestamp_seconds") > 0


def faults():
    create = ("create", PLACE, "--keep=1")
    fails("SignatureDoesNotMatch", *create, AWS_SECRET_ACCESS_KEY=SECRET + "x")
    fails("NoSuchBucket", "create", "s3://absent")
    fails("Connection refused", *create, AWS_ENDPOINT_URL=free_url())
    fails("AWS_ENDPOINT_URL must be", *create, AWS_ENDPOINT_URL=STORE)
    fails("no backup found", "verify", "s3://bucket/absent", "--report")
    admin.bucket_quota_set("bucket", 1024)
    fails("QuotaExceeded", *create)
    admin.bucket_quota_clear("bucket")


def a_busy_store():
    proxy = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Proxy)
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    through = {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{proxy.server_port}"}
    Proxy.is_busy = True
    fails("503", "create", PLACE, "--keep=1", **through)

    def half_way():
        Proxy.refused.clear()
        command = begin("create", PLACE, "--keep=1", **through)
        wait_for("the second part of an upload", Proxy.refused.is_set, 120)
        return command

    with half_way() as killed:
        killed.kill()
    assert len(backup("list", PLACE)) == 2
    patient = half_way()
    time.sleep(3)
    Proxy.is_busy = False
    assert "503" in patient.communicate()[1] and patient.returncode == 0
    assert len(backup("list", PLACE)) == 1


def restores():
    everything = lambda member: member.call("kv/range", key="AA==", range_end="AA==")["kvs"]
    subprocess.run([ALMADIA, "snapshot", "save", member.root / "etcd.db", "--format=etcd", "--endpoints", member.url], check=True, capture_output=True)
    s3.fput_object("bucket", "etcd.db", member.root / "etcd.db")
    for place in (PLACE, "s3://bucket/etcd.db"):
        assert backup("verify", place)["keys"] == MIB
        with Member(ALMADIA, "server") as restored:
            backup("restore", place, *restored.identity())
            restored.start()
            assert everything(restored) == everything(member)
    os.truncate(member.root / "etcd.db", 1 << 20)
    s3.fput_object("bucket", "cut.db", member.root / "etcd.db")
    fails("cut.db", "verify", "s3://bucket/cut.db", "--report")


def object_lock() -> None:
    """Every version is retained for a day, so a deletion only adds a marker."""
    s3.make_bucket("locked", object_lock=True)
    s3.set_object_lock_config("locked", ObjectLockConfig("COMPLIANCE", 1, "Days"))
    backup("create", "s3://locked")
    name = backup("create", "s3://locked", "--keep=1", AWS_CHECKSUM_ALGORITHM="sha256")["name"]
    assert [one["name"] for one in backup("list", "s3://locked")] == [name]
    assert backup("verify", "s3://locked")["keys"] == MIB


def virtual_hosts() -> None:
    """MinIO is its own HTTP proxy, so the name needs no DNS."""
    settings = {"AWS_ENDPOINT_URL": f"http://{DOMAIN}", "AWS_VIRTUAL_HOSTED_STYLE_REQUEST": "true", "AWS_PROXY_URL": f"http://{STORE}"}
    name = backup("create", "s3://bucket/virtual", **settings)["name"]
    assert [one["name"] for one in backup("list", "s3://bucket/virtual")] == [name]


def a_scaled_set():
    """It began with one member, and the first has lost its disk. Files stand in for the others' metrics."""
    metrics = member.root / "set/2/metrics"
    metrics.parent.mkdir(parents=True)
    files = http.server.ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(http.server.SimpleHTTPRequestHandler, directory=member.root / "set"))
    threading.Thread(target=files.serve_forever, daemon=True).start()
    restore = ("restore", PLACE, "--name=a-0", "--data-dir", member.root / "a-0", "--cluster-size=1", f"--metrics-pattern=http://127.0.0.1:{files.server_port}/%d")
    metrics.write_text('almadia_member_state{state="member"} 1\n')
    assert "skipped" in backup(*restore)
    metrics.write_text('almadia_member_state{state="admission"} 1\n')
    assert backup(*restore)["keys"] == MIB


make_timeouts_retryable()
with Member(ALMADIA, "server") as member, contextlib.ExitStack() as stack:
    settings = {"MINIO_ROOT_USER": USER, "MINIO_ROOT_PASSWORD": SECRET, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off", "HOME": member.root}
    settings["MINIO_DOMAIN"] = DOMAIN
    settings["MINIO_KMS_SECRET_KEY"] = "key:" + base64.b64encode(os.urandom(32)).decode()
    minio = stack.enter_context(subprocess.Popen([os.environ["MINIO"], "server", "--quiet", "--address", STORE, member.root / "s3"], env=settings))
    stack.callback(minio.kill)
    member.start()
    for number in range(MIB):
        member.call("kv/put", key=base64.b64encode(b"%d" % number).decode(), value=base64.b64encode(os.urandom(1 << 20)).decode())
    wait_for("MinIO", lambda: member.http.open(f"http://{STORE}/minio/health/cluster", timeout=5))
    s3, admin = Minio(STORE, USER, SECRET, secure=False), MinioAdmin(endpoint=STORE, credentials=StaticProvider(USER, SECRET), secure=False)
    s3.make_bucket("bucket")
    for check in (retention_and_encryption, faults, a_busy_store, restores, object_lock, virtual_hosts, a_scaled_set):
        check()
        print("backup: OK", check.__name__)
