"""Tests that the undo journal stays small, however many runs a node has had."""

from pathlib import Path

import pytest

from raftchaos.faults.journal import store as journal_store
from raftchaos.proxy.spec.proxy_spec import ProxySpec
from tests.support.faults.executor_driver import STEP, ExecutorDriver, PlaceholderSocket


async def test_the_journal_is_compacted_while_runs_start_and_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(journal_store, "_MIN_COMPACTION_BYTES", 8 * 1024)
    monkeypatch.setattr(journal_store, "MAX_DONE_RECORDS", 10)
    driver = ExecutorDriver(tmp_path)
    for name in driver.names:
        await driver.proxy.add_proxy(ProxySpec(name, "127.0.0.1:1", "127.0.0.1:2"), PlaceholderSocket())
    sizes = []
    written = 0
    previous_size = 0
    for number in range(150):
        run = f"t{number}/1/0/a/1"
        await driver.executor.start(run, STEP, await driver.executor.resolve(STEP), 7, lambda: 1003.0)
        assert (await driver.executor.revert(run)).ok
        size = driver.journal.directory.joinpath("journal").stat().st_size
        written += max(0, size - previous_size)
        await driver.executor.forget(run)
        previous_size = driver.journal.directory.joinpath("journal").stat().st_size
        sizes.append(size)
    assert written > 6 * 8 * 1024
    assert max(sizes) < 2 * 8 * 1024
    assert {file.name for file in driver.journal.directory.iterdir()} <= {"journal", "lock", "epoch"}
    driver.executor.close()
    driver.journal.close()
