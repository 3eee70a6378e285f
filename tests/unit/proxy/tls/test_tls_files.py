"""Tests of the TLS files of proxies, which may belong to other users and be replaced at any time."""

import os
from pathlib import Path

import pytest

from raftchaos.common.errors import UsageError
from raftchaos.proxy.tls.termination import check_certificate
from raftchaos.proxy.tls.upstream import check_upstream_tls_files


def test_a_fifo_or_invalid_file_is_refused_without_blocking(tmp_path: Path) -> None:
    pipe = str(tmp_path / "pipe")
    text = tmp_path / "text"
    os.mkfifo(pipe)
    for check, files in (
        (check_upstream_tls_files, (pipe, "")),
        (check_upstream_tls_files, ("", pipe)),
        (check_certificate, [pipe] * 2),
    ):
        with pytest.raises(UsageError, match="not a regular file"):
            check(*files)
    for content in ("", "none"):
        text.write_text(content)
        with pytest.raises(UsageError, match="not PEM"):
            check_upstream_tls_files(str(text), "")
