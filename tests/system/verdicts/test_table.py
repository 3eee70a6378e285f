"""Real services with known behavior get the verdicts of the table. The cases mostly wait, so `-n 10` suits them."""

import re

import pytest

from tests.support.requirements import require_programs
from tests.system.verdicts.entries import Entry, entries
from tests.system.verdicts.runner import TIMEOUT_SECONDS, EntryResult, play

pytestmark = [pytest.mark.root, pytest.mark.servers, pytest.mark.timeout(TIMEOUT_SECONDS + 60)]

ENTRIES = entries()
CHOSEN = (
    "redis is down, the page does without",
    "the leader is restarted meanwhile, payments are down",
    "the shop is killed and back after 15 s",
    "new connections are refused, but the pool keeps its only one",
    "workers wait for their queue for 15 s at a time",
)
"""A few entries of different kinds, whose explanation must also be complete."""


def case_id(name: str) -> str:
    return re.sub(r"\W+", "-", name)


def check_entry(entry: Entry, config: pytest.Config) -> list[str]:
    """Run an entry, assert that it ends as the table says, and return what the verdict's explanation omits."""
    require_programs("nginx", "redis-server")
    measures = config.getoption("measure")
    result = play(entry.name, measures)
    print(describe(result))
    if measures:
        assert entry.measured(result.wrong, result.outage), f"expected {entry.wrong:.0%} and {entry.outage:g} s"
        return []
    assert result.verdict in entry.right
    return entry.omissions(result.line)


def describe(result: EntryResult) -> str:
    """Return the output of the experiment, and what the customers saw."""
    customers = (
        f"In {result.seconds:.0f} s, {result.bad} of {result.requests} responses were bad: {result.wrong:.0%} from the "
        f"first bad one to the last. Nobody was served for {result.outage:.1f} s."
    )
    return "\n".join([*result.before, result.line, customers])


@pytest.mark.parametrize("name", CHOSEN, ids=case_id)
def test_the_verdict_is_right_and_explained(name: str, pytestconfig: pytest.Config) -> None:
    assert check_entry(ENTRIES[name], pytestconfig) == []


@pytest.mark.release
@pytest.mark.parametrize("name", [name for name in ENTRIES if name not in CHOSEN], ids=case_id)
def test_the_verdict_is_right(name: str, pytestconfig: pytest.Config) -> None:
    if omissions := check_entry(ENTRIES[name], pytestconfig):
        pytest.xfail(f"the verdict is right, but its explanation omits {', '.join(omissions)}")
