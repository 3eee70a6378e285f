"""Tests of the limit on a peer's concurrent discoveries, and of their gaps."""

import asyncio
import threading

import pytest

from raftchaos.common.errors import Busy
from raftchaos.faults.discovery.containers import ContainerReader
from raftchaos.faults.results.service_map import MAX_WATCH_SECONDS
from raftchaos.node.services.discovery import MAX_WATCHES, Discovery


async def test_watches_are_limited_and_end_when_they_are_cancelled() -> None:
    discovery = Discovery()
    watches = [asyncio.create_task(discovery.watch(MAX_WATCH_SECONDS)) for _ in range(MAX_WATCHES)]
    await asyncio.sleep(0)
    with pytest.raises(Busy):
        await discovery.watch(0)
    threads = [thread for thread in threading.enumerate() if thread.name.startswith("discovery")]
    assert len(threads) >= MAX_WATCHES
    for watch in watches:
        watch.cancel()
    for thread in threads:
        await asyncio.to_thread(thread.join, MAX_WATCH_SECONDS / 5)
        assert not thread.is_alive()
    assert (await discovery.watch(0)).services


async def test_a_peer_that_is_alone_in_its_pod_reports_no_gaps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)  # The containers then cannot be named, which is a gap.
    assert (await Discovery(ContainerReader("node1")).watch(0)).gaps
    assert not (await Discovery(ContainerReader("node1"), is_alone_in_pod=True).watch(0)).gaps
