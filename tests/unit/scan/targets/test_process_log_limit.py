"""Tests of the limit on the log of a scanned command."""

from pathlib import Path

from raftchaos.scan.targets.process import shorten_log


def test_a_long_log_keeps_its_end_and_continues(tmp_path: Path) -> None:
    file = tmp_path / "log"
    dropped_bytes = []
    with file.open("a+b", buffering=0) as log:
        for text in (b"0123", b"456789", b"a"):
            log.write(text)
            dropped_bytes.append(shorten_log(log, max_bytes=8, kept_bytes=3))
    assert dropped_bytes == [0, 7, 0]
    assert file.read_bytes() == b"789a"
