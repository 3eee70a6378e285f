"""A part of the table, each service with its own peer, side by side. `make verdicts` plays the whole table twice."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

from tests.system.verdicts.entries import entries
from tests.system.verdicts.runner import Played, play

CHOSEN = (
    "redis is down, the page does without",
    "the leader is restarted meanwhile, payments are down",
    "the shop is killed and back after 15 s",
    "new connections are refused, but the pool keeps its only one",
    "workers wait for their queue for 15 s at a time",
)


@pytest.fixture(scope="module")
def plays(require: Callable[[bool, str], None]) -> Iterator[Mapping[str, Future[Played]]]:
    require(os.getuid() == 0, "root, for network namespaces")
    require(all(map(shutil.which, ("nginx", "redis-server"))), "nginx and redis")
    with ThreadPoolExecutor(len(CHOSEN)) as pool:
        yield {name: pool.submit(play, name) for name in CHOSEN}


@pytest.mark.parametrize("name", CHOSEN)
def test_the_verdict_is_right_and_tells_why(plays: Mapping[str, Future[Played]], name: str) -> None:
    entry, played = entries()[name], plays[name].result()
    assert played.verdict in entry.right, played
    assert not entry.untold(played.line), played.line
