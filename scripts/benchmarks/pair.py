"""Compares two members and a witness with three members."""

from collections.abc import Iterator

from harness import Options, Row, running
from load import compare

from lib.outcome import retryable
from lib.witness import wait_until_protected


def pair(options: Options) -> Iterator[Row]:
    """Puts on two members with a witness, against three members."""
    with running(1) as store:
        flag = f"--witness={store[0].url.replace('http', 'etcd')}/site"
        with running(2, flags=[flag]) as two, running(3) as three:
            wait_until_protected(two)
            term = two[0].call("maintenance/status")["raftTerm"]
            rows = list(compare("A pair against three members", ["put"], two, three, 1, options))
            if not options.short and two[0].call("maintenance/status")["raftTerm"] != term:
                retryable("the pair's term has changed, so some puts may have had only one copy")
            yield from rows
