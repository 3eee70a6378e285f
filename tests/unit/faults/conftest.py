"""Fixtures shared by the unit tests of faults."""

import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.fakes.fake_proxy_process import FakeProxyProcess


@pytest.fixture
def data_dir() -> Iterator[Path]:
    """A data directory whose path is short enough for any control socket."""
    folder = Path(tempfile.mkdtemp(prefix="rc-"))
    yield folder
    shutil.rmtree(folder)


@pytest.fixture
def proxy(data_dir: Path) -> Iterator[FakeProxyProcess]:
    """A fake proxy process that listens on `proxy.sock` in the data directory."""
    thread = FakeProxyProcess(data_dir / "proxy.sock")
    yield thread
    thread.close()
