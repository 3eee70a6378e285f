"""Tests of the check of the peer's clock, and of the limit on the log of a scanned command."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftchaos.common.errors import UsageError
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.targets.process import shorten_log
from raftchaos.scan.workflow.dependencies import check_clock


@pytest.mark.parametrize("offset_seconds", [-3600, 3600])
def test_a_peer_with_another_boot_clock_is_refused(offset_seconds: int) -> None:
    started_at = now()
    check_clock(now(), started_at)
    with pytest.raises(UsageError):
        check_clock(now() + offset_seconds, started_at)


def test_a_long_log_keeps_its_end_and_continues(tmp_path: Path) -> None:
    file = tmp_path / "log"
    with file.open("a+b", buffering=0) as log:
        for text in (b"0123", b"456789", b"a"):
            log.write(text)
            shorten_log(log, max_bytes=8, kept_bytes=3)
    assert file.read_bytes() == b"789a"
