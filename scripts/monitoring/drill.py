"""The drill itself; drill.sh says what it does. Standard library only. Everything it starts ends with it."""

import json
import math
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request

import queries
from queries import ROOT

sys.path.insert(0, str(ROOT / "scripts"))
from lib.cluster import Cluster, MemberSpec  # noqa: E402
from lib.member import free_port  # noqa: E402
from lib.outcome import RETRYABLE, make_timeouts_retryable  # noqa: E402

MONITORING = ROOT / "deploy" / "monitoring"
PATIENCE = 40
JOB = "almadia-drill"
# etcd's dashboard chooses by this label.
CLUSTER = "drill"
# What Grafana and days would fill in; a drill has seconds.
STANDING_FOR = {
    "$__rate_interval": "15s",
    "[15m:1m]": "[15s:1s]",
    "[1h]": "[30s]",
    "[1d]": "[30s]",
    "$job": ".*almadia.*",
    "$cluster": CLUSTER,
}


def filled_in(query):
    for name, value in STANDING_FOR.items():
        query = query.replace(name, value)
    return query


def say(words):
    print(f"[{time.monotonic() - BEGUN:5.1f} s] {words}", flush=True)


BEGUN = time.monotonic()


class Failed(Exception):
    pass


class TimedOut(Failed):
    pass


def until(what, look):
    """Asks again and again until there is an answer."""
    end, last = time.monotonic() + PATIENCE, None
    while time.monotonic() < end:
        try:
            last = look()
            if last:
                return last
        except OSError as error:
            last = error
        time.sleep(0.2)
    raise TimedOut(f"waited {PATIENCE} s in vain for {what}; last seen: {last!r}")


class Prometheus:
    def __init__(self, directory, metrics_ports):
        self.directory, self.process, self.port = directory, None, free_port()
        rules = (MONITORING / "almadia.rules.yaml").read_text()
        short, count = re.subn(r"^(\s+for:) .*$", r"\1 2s", rules, flags=re.MULTILINE)
        if count < 10:
            raise Failed("the rules have no 'for:' to shorten: this drill is out of date")
        (directory / "rules.yaml").write_text(short)
        targets = ", ".join(f"'127.0.0.1:{port}'" for port in metrics_ports)
        (directory / "prometheus.yaml").write_text(
            "global: { scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 1s }\n"
            "rule_files: [rules.yaml]\n"
            f"scrape_configs: [{{ job_name: {JOB}, static_configs: [{{ targets: [{targets}], labels: {{ cluster: {CLUSTER} }} }}] }}]\n"
        )

    def start(self):
        log = open(self.directory / "prometheus.log", "ab")
        command = [shutil.which("prometheus"), f"--config.file={self.directory}/prometheus.yaml"]
        command += [f"--storage.tsdb.path={self.directory}/tsdb", f"--web.listen-address=127.0.0.1:{self.port}"]
        self.process = subprocess.Popen(command, stdout=log, stderr=log, stdin=subprocess.DEVNULL)
        log.close()

    def ask(self, path, **parameters):
        url = f"http://127.0.0.1:{self.port}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        with urllib.request.urlopen(url, timeout=5) as answer:
            return json.load(answer)["data"]

    def has_data(self, query):
        """A sample at least, and one that is a number; of a dashboard's variable, a choice."""
        query = filled_in(query)
        variable = re.fullmatch(r"label_values\((.+), (\w+)\)", query)
        if variable:
            return bool(self.ask(f"label/{variable[2]}/values", **{"match[]": variable[1]}))
        return any(math.isfinite(value) for value in self.values(query))

    def values(self, expression):
        return [float(sample["value"][1]) for sample in self.ask("query", query=expression)["result"]]

    def state(self, alert):
        """firing, pending, or nothing."""
        found = [one["state"] for one in self.ask("alerts")["alerts"] if one["labels"]["alertname"] == alert]
        return "firing" if "firing" in found else (found[0] if found else "")

    def end(self):
        if self.process is not None:
            self.process.terminate()
            self.process.wait()


class Drill:
    def __init__(self, program, directory):
        self.program = program
        metrics_ports = [free_port() for _ in range(3)]
        specs = [MemberSpec(program, [f"--listen-metrics-urls=http://127.0.0.1:{port}"]) for port in metrics_ports]
        self.cluster = Cluster(specs, prefix="almadia-", directory=directory)
        self.members = self.cluster.members
        self.prometheus = Prometheus(directory, metrics_ports)
        self.watcher = None

    def almadia(self, *words, members=None):
        endpoints = ",".join(member.url for member in members or self.members)
        command = [self.program, *words, "--endpoints", endpoints]
        return subprocess.run(command, capture_output=True, text=True, stdin=subprocess.DEVNULL, timeout=30)

    def leader(self):
        answer = self.almadia("status", "-o", "json")
        known = json.loads(answer.stdout)["members"] if answer.stdout else []
        names = [one["name"] for one in known if one.get("leader")]
        found = [member for member in self.members if member.name in names and member.process is not None]
        return found[0] if found else None

    def run(self):
        for member in self.members:
            member.spawn()
        self.prometheus.start()
        leader = until("a leader", self.leader)
        say(f"three members, {leader.name} leads, Prometheus scrapes them each second")
        self.load()
        self.dashboard()
        self.etcd_alerts()
        self.lose_leader(leader)
        self.lose_majority()
        self.lose_all()

    def load(self):
        """Something of everything that panels show."""
        self.watcher = subprocess.Popen(
            [self.program, "watch", "drill/", "--prefix", "--endpoints", self.members[0].url],
            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, stdin=subprocess.DEVNULL,
        )
        until("three targets", lambda: self.prometheus.values(f'sum(up{{job="{JOB}"}})') == [3.0])
        for number in range(12):
            for words in (["put", f"drill/{number}", "x" * 100], ["get", f"drill/{number}"]):
                done = self.almadia(*words)
                if done.returncode != 0:
                    # 3 and 5: no leader or no response in time.
                    raise (TimedOut if done.returncode in (3, 5) else Failed)(f"{words}: {done.stderr or done.stdout}")
            time.sleep(0.2)

    def dashboard(self):
        """Every query of the dashboard, and all that etcd's mixin asks for, has data."""
        own, mixin = list(queries.dashboard()), list(queries.mixin())
        if len(own) < 30 or len(mixin) < 33:
            raise Failed("the dashboard has lost its panels, or etcd's mixin its 13 kinds of alerts, 19 queries of panels and a variable")
        missing = []

        def look():
            self.almadia("put", "drill/again", "x")
            self.almadia("get", "drill/again")
            missing[:] = [(where, query) for where, query in own + mixin if not self.prometheus.has_data(query)]
            return not missing

        try:
            until("data in every panel", look)
        except Failed:
            for where, query in missing:
                print(f"  without data: {where}: {query}")
            raise
        say(f"all {len(own) + len(mixin)} queries, {len(mixin)} of them of etcd's mixin, have data")

    def etcd_alerts(self):
        """None of etcd's alerts holds on healthy members. Each waits for minutes, so a moment would not make it fire."""
        alerts = list(queries.alerts())
        if len(alerts) < 13:
            raise Failed("etcd's mixin has lost some of its 13 kinds of alerts")
        holding = []

        def look():
            holding[:] = [name for name, query in alerts if self.prometheus.values(filled_in(query))]
            return not holding

        try:
            until("etcd's alerts to be silent", look)
        except Failed as failure:
            raise TimedOut(f"{failure}; on healthy members these hold: {holding}") from None
        say(f"none of etcd's {len(alerts)} alerts holds")

    def firing(self, alert, cause):
        until(f"{alert} to fire", lambda: self.prometheus.state(alert) == "firing")
        say(f"{alert} fires: {cause}")

    def resolved(self, alert, cause):
        until(f"{alert} to be resolved", lambda: self.prometheus.state(alert) == "")
        say(f"{alert} is resolved: {cause}")

    def lose_leader(self, leader):
        quiet = [alert for alert in ("AlmadiaMemberDown", "AlmadiaNoLeader") if self.prometheus.state(alert)]
        if quiet:
            # A scrape or a heartbeat has missed its deadline.
            raise TimedOut(f"{quiet} before anything happened")
        leader.kill()
        say(f"killed the leader, {leader.name}")
        heir = until("another leader", self.leader)
        say(f"{heir.name} leads")
        self.firing("AlmadiaMemberDown", f"{leader.name} is down")
        if self.prometheus.state("AlmadiaNoLeader") == "firing":
            raise Failed("AlmadiaNoLeader fires, though two of three members go on")
        leader.spawn()
        self.resolved("AlmadiaMemberDown", f"{leader.name} is back")

    def lose_majority(self):
        for member in self.members[:2]:
            member.kill()
        say("killed two of three")
        self.firing("AlmadiaNoLeader", "there is no majority")
        for member in self.members[:2]:
            member.spawn()
        self.resolved("AlmadiaNoLeader", "they are back")

    def lose_all(self):
        """Nobody is left who could say that there is no leader."""
        for member in self.members:
            member.kill()
        say("killed all three")
        self.firing("AlmadiaNoLeader", "nobody answers")
        for member in self.members:
            member.spawn()
        self.resolved("AlmadiaNoLeader", "they are back")

    def end(self):
        if self.watcher is not None:
            self.watcher.kill()
            self.watcher.wait()
        self.cluster.close()
        self.prometheus.end()


def main():
    program = str(pathlib.Path(sys.argv[1]).resolve())
    with tempfile.TemporaryDirectory(prefix="almadia-drill-") as name:
        directory = pathlib.Path(name)
        drill = Drill(program, directory)
        try:
            drill.run()
        except Failed as failure:
            print(f"monitoring drill: FAILED: {failure}")
            for log in sorted(directory.glob("*.log")):
                print(f"--- {log.name}")
                print("".join(log.read_text(errors="replace").splitlines(keepends=True)[-15:]))
            has_crashed = any(member.process and member.process.poll() is not None for member in drill.members)
            return RETRYABLE if isinstance(failure, TimedOut) and not has_crashed else 1
        finally:
            drill.end()
    say("monitoring drill: PASSED")
    return 0


if __name__ == "__main__":
    make_timeouts_retryable()
    sys.exit(main())
