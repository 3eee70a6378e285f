"""Tests of which threads the faults in SQLite pass over."""

from __future__ import annotations

import pytest

from raftchaos.scan.databases.sqlite.writers import WritingThreads
from raftchaos.scan.model.sqlite import TransactionSelector

HEARTBEAT = "UPDATE heartbeats"
ORDER = "INSERT orders"
VISIT = "INSERT visits"
THREAD = 7


@pytest.mark.parametrize(
    ("past_writes", "earlier", "own_write", "is_bystander"),
    [
        pytest.param([HEARTBEAT], (), ORDER, True, id="only a heartbeat"),
        pytest.param([], (), ORDER, False, id="a new thread"),
        pytest.param([HEARTBEAT, VISIT, HEARTBEAT], (), ORDER, False, id="has served another request"),
        pytest.param([HEARTBEAT], (), HEARTBEAT, False, id="the request makes the same write"),
        pytest.param([HEARTBEAT], (None,), ORDER, False, id="the request may have begun with that write"),
        pytest.param([HEARTBEAT, HEARTBEAT], (None,), ORDER, True, id="more writes than the request begins with"),
    ],
)
def test_a_thread_is_a_bystander_only_if_it_cannot_be_serving_the_request(
    past_writes, earlier, own_write, is_bystander
):
    threads = WritingThreads(lambda name: name == HEARTBEAT)
    for name in past_writes:
        threads.note_transaction(THREAD, {name})

    assert threads.is_bystander(THREAD, TransactionSelector("POST /orders", earlier, (own_write,))) is is_bystander
