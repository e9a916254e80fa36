"""Plants each kind of harm between a real member and the bystander, which must report it."""

import io
import itertools
import json
import time

import pytest

from lib.client import Client
from lib.outcome import wait_for

# The positions of the first three events, as a faulty watch delivers them.
ORDERS = {"missed_events": [0, 2], "duplicate_events": [0, 1, 1, 2], "reordered_events": [0, 2, 1]}
WRONG_RESULTS = ["lost_writes", "stale_reads", *ORDERS]


class Faulty(Client):
    def __init__(self, url, harm):
        super().__init__(url)
        self.harm = harm

    def get(self, key, **request):
        return super().get(key, revision=int(self.harm == "stale_reads"), **request)

    def open(self, path, timeout=120, **request):
        if path == "watch" and self.harm == "cancelled_watches":
            self.harm = None
            self.call("kv/compaction", revision=self.put("other"))
        response = super().open(path, timeout, **request)
        if path != "watch" or self.harm not in ORDERS:
            return response
        with response:
            events = (event for line in response for event in json.loads(line)["result"].get("events", []))
            first = list(itertools.islice(events, 3))
        order, self.harm = ORDERS[self.harm], None
        return io.BytesIO(json.dumps({"result": {"events": [first[index] for index in order]}}).encode() + b"\n")


def let_write(client):
    count = len(client.acknowledged) + 10
    wait_for("ten writes", lambda: len(client.acknowledged) >= count)


@pytest.mark.parametrize("harm", [*WRONG_RESULTS, "cancelled_watches"])
def test_detects(harm, server, start_cluster, bystander):
    [member] = start_cluster(1, binary=server)
    client = bystander([Faulty(member.url, harm)])
    let_write(client)
    if harm == "lost_writes":
        member.delete(client.acknowledged[0].key)
    let_write(client)
    report = client.finish()
    assert [kind for kind in [*WRONG_RESULTS, "cancelled_watches"] if getattr(report, kind)] == [harm]
    if harm in WRONG_RESULTS:
        with pytest.raises(pytest.fail.Exception, match=r"were lost|wrong results"):
            report.check()


def test_outages_with_tls_and_authentication(server, start_cluster, bystander):
    [member] = start_cluster(1, tls="mutual", binary=server, flags=["--bcrypt-cost=4"])
    member.add_user("root", "secret")
    member.call("auth/enable")
    client = bystander([member], user=("root", "secret"))
    for begin, end in (member.pause, member.resume), (member.kill, member.spawn):
        let_write(client)
        begin()
        time.sleep(1)
        end()
    let_write(client)
    report = client.finish()
    report.check()
    assert {"put: ConnectionRefusedError", "get: ConnectionRefusedError"} < report.errors.keys()
    assert min(report.longest_stall, report.latencies["put"][-1], report.latencies["get"][-1]) > 0.5
