"""The entry point inside the virtual machine: it runs the checks with pytest and sends each result to the host."""

import subprocess
import sys
from typing import Final

import pytest

from tests.support.processes.virtual_machine import send_to_host


class ResultReporter:
    """A pytest plug-in that reports each check when it ends, including its setup and teardown."""

    def __init__(self) -> None:
        self._failures: list[str] = []

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        """Report a collection error, which fails the whole run."""
        if report.failed:
            send_to_host(failed=report.longreprtext)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Collect the outcomes of setup, call and teardown, and send them at the end of the check."""
        if not report.passed:
            self._failures.append(f"{report.when} {report.outcome}: {report.longreprtext}")
        if report.when == "teardown":
            send_to_host(check=report.nodeid, bad="\n".join(self._failures))
            self._failures.clear()


_WARM_UP_IMPORTS: Final = (
    "import raftchaos.cli.main, raftchaos.peer.wiring, raftchaos.proxy.__main__, raftchaos.faults.reaper.main"
)
"""The modules that a peer loads at startup. The first load is slow, so it happens before any check."""

if __name__ == "__main__":
    subprocess.run([sys.executable, "-c", _WARM_UP_IMPORTS], check=True, timeout=600)
    code = pytest.main(sys.argv[1:], plugins=[ResultReporter()])
    if code in (0, 1):
        send_to_host(ended=int(code))
    else:
        send_to_host(failed=f"pytest has ended with {code!r}")
