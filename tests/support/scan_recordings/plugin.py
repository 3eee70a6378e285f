"""A pytest plugin that records live scans. It keeps the recordings of a failed test, and renews the corpus on request.

The scan is imported only when it is needed, because every run of pytest loads this module.
"""

import contextlib
import shlex
import shutil
import tempfile
import uuid
from collections.abc import Generator, Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.support.paths import REPOSITORY_ROOT
lazy from tests.support.scan_recordings import corpus

_FOLDER = REPOSITORY_ROOT / "build/scan-recordings"


@dataclass
class _RunningTest:
    item: pytest.Item
    recordings: list[Path] = field(default_factory=list)
    has_failed: bool = False


_running_tests: list[_RunningTest] = []
"""The test that this process is running, if any. Scans start in plain functions, which have no access to fixtures."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options."""
    group = parser.getgroup("raftchaos-tests")
    group.addoption("--accept-judgments", action="store_true", help="make the present judgments the expected ones")
    group.addoption("--renew-recordings", action="store_true", help="store the tests' named scans in the corpus")
    group.addoption("--scan-options", default="", metavar="OPTIONS", help="further options for the named scans")


@contextlib.contextmanager
def recorded_scan(name: str | None) -> Iterator[list[str]]:
    """Yield the options that record a scan which runs during the block. `name` is its name in the corpus, if any."""
    if not _running_tests:
        yield []
        return
    test = _running_tests[-1]
    further_options = shlex.split(test.item.config.getoption("scan_options")) if name else []
    with tempfile.TemporaryDirectory(prefix="raftchaos-recording-") as folder:
        Path(folder).chmod(0o1777)  # The scan may run as another user.
        file = Path(folder, f"{(name or 'scan').replace('/', '-')}-{uuid.uuid4().hex[:8]}.scan.xz")
        try:
            yield [f"--record={file}", *further_options]
        finally:  # A scan that runs out of time fails its test, but makes a good recording.
            if file.exists():
                _keep(file, name, test)


def _keep(file: Path, name: str | None, test: _RunningTest) -> None:
    _FOLDER.mkdir(parents=True, exist_ok=True)
    test.recordings.append(Path(shutil.copy(file, _FOLDER)))
    if name and test.item.config.getoption("renew_recordings"):
        corpus.add(name, file, _renewal_command(test.item))


def _renewal_command(item: pytest.Item) -> str:
    words = ["pytest", item.nodeid, "--renew-recordings", "--no-replays"]
    if scan_options := item.config.getoption("scan_options"):
        words.append(f"--scan-options={scan_options}")
    return shlex.join(words)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Delete the recordings of a test that has not failed."""
    _running_tests.append(_RunningTest(item))
    try:
        return (yield)
    finally:
        test = _running_tests.pop()
        for file in () if test.has_failed else test.recordings:
            file.unlink()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Name the recordings of a failed test in its report."""
    report = yield
    test = _running_tests[-1]
    if report.failed and test.recordings:
        test.has_failed = True
        report.sections.append(("The recordings of its scans, in order", "\n".join(map(str, test.recordings))))
    return report
