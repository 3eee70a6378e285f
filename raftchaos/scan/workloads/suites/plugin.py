"""The pytest plug-in with which a scan runs single tests, one phase at a time.

The scan copies this file into a folder with two named pipes. It runs in the project's interpreter, which may be as old
as Python 3.8 and lack raftchaos, so it imports only pytest and the standard library.

Each message is a line of JSON. The plug-in first sends the IDs of the tests, and then obeys these commands:

| action | what it does                                                | reply                     |
|--------|-------------------------------------------------------------|---------------------------|
| set_up | Tears down the previous test, and sets up the one named.    | The result of the set-up. |
| call   | Runs the body of that test, and leaves its fixtures intact. | The result of the body.   |
| stop   | Tears down all fixtures, and lets pytest exit.              | A result that has passed. |
"""

from __future__ import annotations

import json
import os
import signal
import traceback
import unittest
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Any, TextIO

import pytest
from _pytest.runner import call_and_report

_PASSED = {"status": "passed"}
_SKIPPED = {"status": "skipped"}


@pytest.hookimpl(hookwrapper=True)
def pytest_cmdline_main(config: pytest.Config) -> Generator[None, None, None]:
    """Keep the tests in this process, and this plug-in out of any pytest that they start."""
    plugins = os.environ.get("PYTEST_PLUGINS", "").split(",")
    os.environ["PYTEST_PLUGINS"] = ",".join(name for name in plugins if name != __name__)
    if hasattr(config.option, "numprocesses"):
        config.option.numprocesses = 0
        config.option.dist = "no"
    config.option.tbstyle = "native"  # The other styles parse source files, which takes longer than most tests.
    yield


@pytest.hookimpl(optionalhook=True, tryfirst=True)
def pytest_timeout_set_timer() -> bool:
    """Turn off pytest-timeout, which would pass for a timeout of the code under test."""
    return True


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: pytest.Session) -> bool | None:
    """Obey the scan, unless pytest would run no test."""
    if session.testsfailed or session.config.option.collectonly or not session.items:
        return None
    signal.signal(signal.SIGINT, signal.default_int_handler)  # A background job starts with this signal ignored.
    folder = Path(__file__).parent
    with (folder / "commands").open(encoding="utf-8") as commands:  # noqa: SIM117 - Python 3.8 lacks the syntax.
        with (folder / "replies").open("w", encoding="utf-8") as replies:
            runner = PhaseRunner(session, commands, replies)
            session.config.pluginmanager.register(runner)
            runner.serve()
    return True


def _failure(error: BaseException) -> dict[str, str]:
    lines = traceback.format_exception(type(error), error, error.__traceback__)
    text = "".join(lines).encode(errors="replace").decode()  # JSON has no lone surrogates.
    return {"status": "failed", "exception": type(error).__name__, "traceback": text}


class PhaseRunner:
    """Replaces pytest's protocol for running a test with one that pauses before and after the test's body."""

    def __init__(self, session: pytest.Session, commands: TextIO, replies: TextIO) -> None:
        self._items = {item.nodeid: item for item in session.items}
        self._commands = commands
        self._replies = replies
        self._command: dict[str, str] = {}
        self._phase_result = _PASSED
        self._failed_teardown = ""

    def serve(self) -> None:
        """Run tests until the scan says stop."""
        self._reply_and_wait({**_PASSED, "tests": list(self._items)})
        while self._command["action"] != "stop":
            item = self._items[self._command["test"]]
            item.ihook.pytest_runtest_protocol(item=item, nextitem=None)
        self._reply(_PASSED)

    def _reply(self, result: dict[str, Any]) -> None:
        print(json.dumps({**result, "failed_teardown": self._failed_teardown}), file=self._replies, flush=True)
        self._failed_teardown = ""

    def _reply_and_wait(self, result: dict[str, Any]) -> None:
        self._reply(result)
        line = self._commands.readline()
        self._command = json.loads(line) if line else {"action": "stop"}

    def _call_on_command(self, run_body: Callable[[], dict[str, str]]) -> None:
        self._reply_and_wait(_PASSED)
        if self._command["action"] == "call":
            self._reply_and_wait(run_body())

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: Any) -> bool:
        """Run a test once. As the first implementation, this also keeps other plug-ins from retrying it."""
        if hasattr(item, "_initrequest"):
            item._initrequest()  # This discards the fixture values of the previous time.
        item._report_sections.clear()
        setup_result = self._run_phase(item, "setup")
        if setup_result != _PASSED:
            self._reply_and_wait(setup_result)
        elif isinstance(getattr(item, "instance", None), unittest.TestCase):
            self._call_unittest(item)
        else:
            self._call_on_command(lambda: self._run_phase(item, "call"))
        # pytest keeps the fixtures of `nextitem` and its ancestors, but a repetition needs new ones of its own.
        next_id = self._command.get("test", "")
        next_node = item.parent if next_id == item.nodeid else self._items.get(next_id)
        if self._run_phase(item, "teardown", nextitem=next_node) != _PASSED:
            self._failed_teardown = item.nodeid
        return True

    def _run_phase(self, item: pytest.Item, phase: Any, **arguments: object) -> dict[str, str]:
        self._phase_result = _PASSED
        call_and_report(item, phase, log=False, **arguments)
        return self._phase_result

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self, call: pytest.CallInfo[None]) -> Generator[None, Any, None]:
        """Record the result of a phase, which includes those of subtests."""
        report = (yield).get_result()
        if report.failed:
            self._phase_result = _failure(call.excinfo.value if call.excinfo else AssertionError(report.longreprtext))
        elif report.skipped and self._phase_result == _PASSED:
            self._phase_result = _SKIPPED

    def _call_unittest(self, item: Any) -> None:
        """Pause around the test method itself, because pytest's call phase includes `setUp` and `tearDown`."""
        case = item.instance
        setup_command = self._command

        def run_body(method: Callable[[], object]) -> dict[str, str]:
            if case._outcome.expecting_failure or item.get_closest_marker("xfail"):
                return _SKIPPED
            try:
                type(case)._callTestMethod(case, method)
            except (unittest.SkipTest, pytest.skip.Exception, pytest.xfail.Exception):
                return _SKIPPED
            except (Exception, pytest.fail.Exception) as error:  # noqa: BLE001 - It is the result of the test.
                return _failure(error)
            return self._phase_result

        def call_test_method(method: Callable[[], object]) -> None:
            self._call_on_command(lambda: run_body(method))
            self._phase_result = _PASSED
            if case._outcome.expecting_failure:
                raise unittest.SkipTest("The test is expected to fail.")

        case._callTestMethod = call_test_method
        result = self._run_phase(item, "call")
        has_reached_method = self._command is not setup_command
        if not has_reached_method:
            self._reply_and_wait(_SKIPPED if result == _PASSED else result)
        elif result["status"] == "failed":
            self._failed_teardown = item.nodeid
