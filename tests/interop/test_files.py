"""Gives every command its files as users have them: in pipes, compressed, in folders, and behind a private CA."""

import functools
import gzip
import http.server
import os
import ssl
import subprocess
import threading
import urllib.parse
import zlib
from pathlib import Path

import pytest

from lib.member import LOOPBACK, free_url
from lib.process import environment, run

pytestmark = pytest.mark.retry_timeouts

OLD, NEW = "etcd-snapshot-node1-1796047200", "etcd-snapshot-node1-1796090400"
# The commands that read a snapshot, with a phrase that only the newer one causes.
READERS = {
    "snapshot status -o json": '"revision":3',
    "snapshot restore --data-dir first": "revision 3",
    "backup verify -o json": '"revision":3',
    "backup restore --data-dir second": "revision 3",
    "history newer/key -o json --from": '"revision":3',
    "du --from": "newer/",
}


@pytest.fixture
def member(start_cluster):
    return start_cluster(1)[0]


@pytest.fixture
def piped(almadia, member, tmp_path):
    """Runs a command between two pipes. Returns its standard output, or its standard error if it is to fail."""

    def command(line, given=b"", codes=(0,), **variables):
        env = environment({"ALMADIA_ENDPOINTS": member.url, "ALMADIA_TIMEOUT": "60s", **variables})
        words = [almadia, *line.split()]
        done = subprocess.run(words, input=given, capture_output=True, cwd=tmp_path, env=env, timeout=120, check=False)
        assert done.returncode in codes and not (tmp_path / "-").exists(), (line, done.stderr)
        return done.stdout if 0 in codes else done.stderr

    return command


@pytest.fixture
def folder(member, piped, tmp_path):
    """Two snapshots, whose modification times are in the wrong order."""
    (tmp_path / "folder").mkdir()
    for name, key in (OLD, "older/key"), (NEW, "newer/key"):
        member.put(key, "value")
        piped(f"snapshot save --format etcd folder/{name}")
    os.utime(tmp_path / "folder" / NEW, (0, 0))
    return tmp_path / "folder"


@pytest.mark.parametrize("source", ["-", "/dev/stdin", "zlib", "folder"])
def test_every_reader_takes(source, folder, piped):
    content = (folder / NEW).read_bytes()
    folder.with_name("zlib").write_bytes(zlib.compress(content))
    (folder / "README").write_text("not a snapshot")
    for line, phrase in READERS.items():
        assert phrase in piped(f"{line} {source}", gzip.compress(content)).decode(), line


@pytest.mark.parametrize("source", ["-", "folder"])
def test_undo_takes(source, member, folder, piped, tmp_path):
    member.delete("newer/key")
    piped(f"undo newer/key --yes --from {source}", (folder / NEW).read_bytes(), HOME=tmp_path)
    assert member.get("newer/key") == "value"


def test_unclear_source_is_explained(folder, piped):
    (folder / OLD).rename(folder / "staging.db")
    for line in READERS:
        assert f"staging.db, {NEW}" in piped(f"{line} folder", codes=[1]).decode()
        assert b"0 bytes long" in piped(f"{line} -", codes=[1])


@pytest.mark.parametrize("target", ["-", "/dev/stdout"])
def test_output_is_the_next_commands_input(target, member, piped):
    bundle = piped(f"doctor --bundle {target}", codes=[0, 1])
    assert b"findings" in piped("doctor --from - -o json", bundle, codes=[0, 1])
    piped("txn --file -", b"\nput color red\n\n\n")
    assert member.get("color") == "red"
    exported = piped("backup restore - --etcd-snapshot -", piped("snapshot save -"))
    assert b'"keys":1' in piped("snapshot status - -o json", exported)


def test_keys_and_certificates_come_from_standard_input(piped, tmp_path):
    piped("cert ca --dir pki")
    assert b"sign certificates" in piped("cert show -", (tmp_path / "pki/ca.crt").read_bytes())
    assert b"SSH key" in piped("backup create place --recipients-file -", b"ssh-ed25519 AAAA", codes=[2])
    assert b"not an age identity" in piped("backup verify place --identity -", b"text", codes=[2])


def test_empty_variables_are_unset(member, piped):
    empty = {f"ALMADIA_WITNESS_{name}": "" for name in ("CACERT", "CERT", "KEY", "USER", "PASSWORD_FILE")}
    assert b"passed" in piped(f"witness check {member.url.replace('http', 'etcd')}/site", **empty)
    assert piped("snapshot status -", piped("snapshot save -", TMPDIR=""), TMPDIR="", ALMADIA_MIN_FREE_SPACE="")


class ReadOnlyBucket(http.server.SimpleHTTPRequestHandler):
    """Serves the directory `folder` as a bucket of that name."""

    def list_directory(self, path):
        prefix = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(self.path).query)).get("prefix", "")
        entry = "<Contents><Key>{}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
        entries = "".join(entry.format(file.name, file.stat().st_size) for file in Path(path).glob(f"{prefix}*"))
        body = f"<ListBucketResult>{entries}</ListBucketResult>".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture
def s3(folder, tmp_path):
    """The variables for a store whose certificate, `store.crt`, is its own CA."""
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /O=Store -keyout store.key"
    extensions = ["-addext", f"subjectAltName=IP:{LOOPBACK}", "-addext", "basicConstraints=CA:TRUE"]
    run(*request.split(), "-out", "store.crt", *extensions, cwd=tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "store.crt", tmp_path / "store.key")
    handler = functools.partial(ReadOnlyBucket, directory=folder.parent)
    with http.server.ThreadingHTTPServer((LOOPBACK, 0), handler) as store:
        store.socket = context.wrap_socket(store.socket, server_side=True)
        threading.Thread(target=store.serve_forever, daemon=True).start()
        url = f"https://{LOOPBACK}:{store.server_port}"
        yield {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "AWS_ENDPOINT_URL": url}
        store.shutdown()


def test_s3_is_trusted_like_a_member(s3, piped, tmp_path):
    (tmp_path / "windows.crt").write_text("\ufeff" + (tmp_path / "store.crt").read_text(), newline="\r\n")
    verify = "backup verify s3://folder -o json --retry-for 5s"
    for trust in {"SSL_CERT_FILE": "store.crt"}, {"SSL_CERT_FILE": "windows.crt"}, {"SSL_CERT_DIR": "."}:
        assert b'"revision":3' in piped(verify, **s3, **trust)
    # Each retry would log a line.
    (refusal,) = piped(verify, codes=[1], **s3, SSL_CERT_FILE="").splitlines()
    assert b"not signed by a trusted CA" in refusal and b"SSL_CERT_FILE" in refusal
    s3["AWS_ENDPOINT_URL"] = s3["AWS_ENDPOINT_URL"].replace(LOOPBACK, "localhost")
    assert b"not valid for localhost" in piped(verify, codes=[1], **s3, SSL_CERT_FILE="store.crt")


@pytest.mark.parametrize("file", ["mistyped.crt", "store.key"])
def test_unusable_ca_file_is_an_error_at_once(file, s3, piped):
    addresses = f"--listen-client-urls={free_url()} --listen-peer-urls={free_url()}"
    for line in "witness check", "backup list", "backup follow", "du --from", f"server {addresses} --witness":
        assert f"SSL_CERT_FILE {file}" in piped(f"{line} s3://folder", codes=[1, 2], **s3, SSL_CERT_FILE=file).decode()
    for line, code in ("get key", 3), ("backup follow place", 2):
        error = piped(f"{line} --endpoints {s3['AWS_ENDPOINT_URL']} --timeout 1h", codes=[code], SSL_CERT_FILE=file)
        assert f"SSL_CERT_FILE {file}" in error.decode()
