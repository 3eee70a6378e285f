"""A pytest plugin that fails the test which leaves a socket, file, transport or event loop unclosed.

Python reports such an object with a `ResourceWarning` when the garbage collector finds it, normally during a later,
unrelated test. This plugin collects the garbage at the end of every test instead. That is cheap because whatever
survives is frozen (`gc.freeze`), so each collection looks only at the objects that one test has created.

An object that outlives the test which created it, such as a module-scoped fixture, is frozen too and is not checked.
"""

import gc
import sys
import warnings
from collections.abc import Generator
from pathlib import Path

import pytest

# System tests run on their own and check what their processes leave behind.
SYSTEM_TESTS = Path(__file__).parent.parent / "system"


def collect_leaks() -> list[str]:
    """Collect the garbage, and return the warnings and exceptions that came from its finalizers."""
    errors: list[str] = []
    previous_hook = sys.unraisablehook
    sys.unraisablehook = lambda unraisable: errors.append(f"{unraisable.exc_value!r} in {unraisable.object!r}")
    try:
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            gc.collect()
    finally:
        sys.unraisablehook = previous_hook
    return errors + [f"{warning.category.__name__}: {warning.message}" for warning in caught]


def _release_test_objects(item: pytest.Item) -> None:
    """Drop pytest's references to the test's fixtures and log records, which would keep leaked objects alive."""
    if isinstance(item, pytest.Function):
        item.funcargs.clear()
    if logging_plugin := item.config.pluginmanager.get_plugin("logging-plugin"):
        logging_plugin.caplog_handler.reset()
        logging_plugin.report_handler.reset()


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None]:
    """Fail the teardown of a test whose garbage contains something that was not closed."""
    if item.path.is_relative_to(SYSTEM_TESTS):
        return (yield)
    try:
        yield
    finally:
        _release_test_objects(item)
        leaks = collect_leaks()
        gc.freeze()
    if leaks:
        pytest.fail("\n".join(["This test left something unclosed:", *leaks]), pytrace=False)
