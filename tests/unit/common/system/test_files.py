"""Tests of writing small files atomically."""

from pathlib import Path

import pytest

from raftchaos.common.system.files import write_atomically


@pytest.mark.parametrize("link", [False, True])
def test_a_secret_does_not_go_into_a_file_that_was_there_before(tmp_path: Path, link: bool) -> None:
    elsewhere = tmp_path / "elsewhere"
    temporary_path = tmp_path / "peer.pem.new"
    elsewhere.write_bytes(b"")
    elsewhere.chmod(0o666)
    if link:
        temporary_path.symlink_to(elsewhere)
    else:
        temporary_path.hardlink_to(elsewhere)
    write_atomically(tmp_path / "peer.pem", b"secret")
    assert (tmp_path / "peer.pem").read_bytes() == b"secret"
    assert (tmp_path / "peer.pem").stat().st_mode & 0o777 == 0o600
    assert elsewhere.read_bytes() == b""
    assert not temporary_path.exists()
