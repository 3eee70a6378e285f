"""Tests a part of the verdict table in parallel, each service with its own peer. `make verdicts` runs all of it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

from tests.support.requirements import require_programs
from tests.system.verdicts.entries import entries
from tests.system.verdicts.runner import EntryResult, play

pytestmark = pytest.mark.timing

CHOSEN = (
    "redis is down, the page does without",
    "the leader is restarted meanwhile, payments are down",
    "the shop is killed and back after 15 s",
    "new connections are refused, but the pool keeps its only one",
    "workers wait for their queue for 15 s at a time",
)


@pytest.fixture(scope="module")
def plays() -> Iterator[Mapping[str, Future[EntryResult]]]:
    require_programs("nginx", "redis-server")
    with ThreadPoolExecutor(len(CHOSEN)) as pool:
        yield {name: pool.submit(play, name) for name in CHOSEN}


@pytest.mark.parametrize("name", CHOSEN)
@pytest.mark.root
@pytest.mark.servers
def test_the_verdict_is_right_and_explained(plays: Mapping[str, Future[EntryResult]], name: str) -> None:
    entry = entries()[name]
    played = plays[name].result()
    assert played.verdict in entry.right, played
    assert not entry.omissions(played.line), played.line
