"""Tests of how long a reload waits for its check, and of what it blames."""

import sys
from pathlib import Path

import pytest

from raftchaos.common import limits
from raftchaos.common.errors import Refused
from raftchaos.node.config import peer_settings
from raftchaos.peer.lifecycle.reload import Invocation, Reloader


def reloader_with_check(data_dir: Path, program: str) -> Reloader:
    invocation = Invocation((sys.executable, "-c", program), {}, None)
    return Reloader(peer_settings({"data-dir": data_dir}), invocation, stop=lambda: None)


async def test_a_check_may_be_slow_for_as_long_as_it_works(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RELOAD_CHECK_STALL_TIMEOUT", 3.0)
    reloader = reloader_with_check(tmp_path, "import time\nend = time.monotonic() + 4\nwhile time.monotonic() < end: 0")
    await reloader.request(tuple)
    assert reloader.is_requested
    reloader.cancel()


async def test_a_check_that_hangs_is_ended(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RELOAD_CHECK_STALL_TIMEOUT", 0.2)
    with pytest.raises(Refused, match="has done nothing"):
        await reloader_with_check(tmp_path, "import signal; signal.pause()").request(tuple)


async def test_a_check_that_runs_out_of_time_blames_the_load(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RELOAD_CHECK_TIMEOUT", 0.2)
    with pytest.raises(Refused, match="still working") as refusal:
        await reloader_with_check(tmp_path, "while True: 0").request(tuple)
    assert "less busy" in str(refusal.value.hint)
