"""Runs one round of the drill, and holds what `doctor` says against what the clients see."""

import collections
import json
import random
import signal
import time
from typing import Any

from lib.member import Member
from lib.outcome import fail, retryable, wait_for
from lib.probe import NEVER, seconds_until
from tests.fixtures.testbed import Testbed

from .judge import SUFFERING_SECONDS, TIMEOUT_SECONDS, Operation
from .plan import Plan, cluster_size
from .site import Site

REPORT_SECONDS = 10
# Long enough for a client whose requests time out to count as suffering.
OBSERVE_SECONDS = TIMEOUT_SECONDS + SUFFERING_SECONDS + 2.5
# What has not happened by then is wrong, and not merely late.
WAIT_SECONDS = 40
# A read spans several periods of a flapping link. Short attempts can all fall into the same phase, and miss the return.
READ_SECONDS = 10
# As a service manager does, the drill kills a member that does not stop.
STOP_SECONDS = 10
# An operation that has succeeded this often in a row before the advice must do so again afterwards.
ADVICE_SUCCESSES = 4


class Round:
    def __init__(self, bed: Testbed, plan: Plan, counts: collections.Counter[str]) -> None:
        flags = [flag for fault, _ in plan.faults for flag in fault.flags]
        self.site = Site(bed, cluster_size(plan.features), plan.features, flags)
        self.plan, self.counts, self.doctor, self.judge = plan, counts, self.site.doctor, self.site.judge
        self.began = time.monotonic()
        # A doctor that always complains would pass all other checks.
        wait_for("a healthy cluster", lambda: not self.examine(), interval=1)
        watches = {(member.name, "watch") for member in bed.cluster}
        wait_for("the bystanders", lambda: watches <= self.judge.served(0, 1))
        [leader, *_] = wait_for("a leader", lambda: [one for one in bed.cluster if one.metric("etcd_server_is_leader")])
        ranks = sorted(bed.cluster, key=lambda member: member is not leader)
        self.victims = [ranks[rank] for _, rank in plan.faults]
        [(fault, _), *more] = plan.faults
        self.causes = [] if more else fault.causes_on_etcd if "etcd" in plan.features else fault.causes
        ends = self.victims[0], self.site.neighbor(self.victims[0])
        # etcd does not reveal a broken link between followers. Every stop that doctor allows must still be safe.
        if "etcd" in plan.features and fault.is_one_link and leader not in ends:
            self.causes = []
        self.log(f"{sorted(plan.features)}, leader {leader.name}, victims {[one.name for one in self.victims]}")

    def run(self) -> None:
        pairs = zip(self.plan.faults, self.victims, strict=True)
        repairs = [fault.inject(self.site, victim) for (fault, _), victim in pairs]
        delay = self.observe()
        # Advice or a restart may end a fault, so another member goes first.
        if others := [member for member in self.site.cluster if member not in self.victims]:
            self.restart_if_allowed(random.Random(self.plan.seed).choice(others))
        self.follow_advice()
        for victim in dict.fromkeys(self.victims):
            self.restart_if_allowed(victim)
        if self.causes and repairs[0]:
            repairs[0]()
            self.expect_recovery()
        if delay > REPORT_SECONDS:
            retryable(f"doctor reported the clients' suffering only after {delay:.1f} s")

    def log(self, text: str) -> None:
        print(f"{time.monotonic() - self.began:5.1f} s: {text}")

    def examine(self) -> bool:
        """Returns whether doctor reports that clients are not served. Throttling is intended, and only a warning."""
        # Past elections would excuse any later miss.
        is_healthy = self.doctor.is_healthy("--ignore=frequent_elections")
        self.log(f"doctor: {[(one['severity'], one['kind']) for one in self.doctor.findings if one['advice']]}")
        return not is_healthy or "requests_throttled" in self.doctor.kinds()

    def is_cause(self, finding: Any) -> bool:
        # Without a login, members have only their addresses.
        is_victim = self.victims[0].url.endswith(f"//{finding['endpoint']}")
        return finding["kind"] in self.causes or (is_victim and f"{finding['kind']}@" in self.causes)

    def observe(self) -> float:
        """Runs doctor until it has reported what there is. Returns the time since the clients began to suffer."""
        since, reported, is_named = time.monotonic(), NEVER, not self.causes
        while True:
            time.sleep(1)
            has_failed = bool(self.judge.errors(since))
            # A report counts only if it was made after the first error.
            if (has_failed and reported == NEVER) or not is_named:
                if self.examine() and self.judge.errors(since):
                    reported = min(reported, time.monotonic())
                is_named = is_named or any(map(self.is_cause, self.doctor.findings))
            suffering, elapsed = self.judge.suffering_began(since), time.monotonic() - since
            is_complete = is_named and (not suffering or reported < NEVER)
            if elapsed > (OBSERVE_SECONDS if is_complete else WAIT_SECONDS):
                break
        self.log(f"errors of clients: {self.judge.errors(since)}")
        self.doctor.print_findings()
        self.counts["rounds in which clients suffered"] += bool(suffering)
        assert not suffering or reported < NEVER, "clients suffer, and doctor reports no problem"
        assert is_named, f"doctor reports none of {self.causes}"
        self.counts["causes named"] += bool(self.causes)
        return reported - suffering if suffering else 0

    def served(self) -> set[Operation]:
        return self.judge.served(time.monotonic() - 4)

    def expect_service(self, operations: set[Operation], after: str, count: int = 2) -> None:
        since, missing = time.monotonic(), set(operations)
        while missing := missing - self.judge.served(since, count):
            if time.monotonic() - since > WAIT_SECONDS:
                self.log(f"errors of clients: {self.judge.errors(since)}")
                fail(f"after {after}, clients have lost {sorted(missing)}")
            time.sleep(0.25)
        self.log(f"{len(operations)} operations are served after {after}")

    def restart_if_allowed(self, member: Member) -> None:
        done = self.doctor.almadia("doctor", "--can-stop", member.name, "-o", "json", check=False)
        self.log(json.loads(done.stdout)["can_stop"]["message"] if done.stdout else done.stderr)
        self.counts["stops refused" if done.returncode else "stops allowed and carried out"] += 1
        if done.returncode:
            return
        was_serving, before = self.site.root(member).serves_reads(), self.served()
        member.signal(signal.SIGTERM)
        member.resume()
        seconds_until(lambda: not member.pid, STOP_SECONDS)
        member.kill()
        self.expect_service({one for one in before if one[0] != member.name}, f"the stop of {member.name}")
        # The reads of root also count if the bystanders had nothing to lose.
        others = [self.site.root(other) for other in self.site.cluster.responsive()]
        wait_for("a quorum", lambda: any(other.serves_reads(2) for other in others), WAIT_SECONDS, fail, 1)
        member.spawn()
        self.expect_service(before, f"the restart of {member.name}")
        if was_serving:
            wait_for("its return", lambda: self.site.root(member).serves_reads(READ_SECONDS), WAIT_SECONDS, fail, 1)

    def follow_advice(self) -> None:
        """Runs the commands of all findings."""
        self.examine()
        commands = dict.fromkeys(command for finding in self.doctor.findings for command in finding["commands"])
        # On a slow disk, a request can succeed twice by chance, so the standard is the same before and after.
        before = self.served() & self.judge.served(0, ADVICE_SUCCESSES)
        for command in commands:
            done = self.doctor.paste(command, check=False)
            self.log(f"{command}: code {done.returncode} {done.stderr}")
            self.counts["commands of advice run"] += 1
            self.counts["commands that a second fault obstructed"] += bool(done.returncode)
            assert not done.returncode or (len(self.victims) > 1 and done.returncode != 2), "the advice does not work"
        if commands:
            self.expect_service(before, "the advice", ADVICE_SUCCESSES)

    def expect_recovery(self) -> None:
        def has_ended() -> bool:
            self.examine()
            return not any(self.is_cause(one) and one["severity"] == "problem" for one in self.doctor.findings)

        for member in self.site.cluster:
            if not member.pid:
                member.spawn()
        self.expect_service({(member.name, "write") for member in self.site.cluster}, "the repair")
        wait_for("the end of the finding", has_ended, WAIT_SECONDS, fail, 2)
