"""Runs tests against the mutants of `rules.py`, in a fraction of a second for each.

A second process imports and collects the tests once, and notes which rules each of them uses. For each mutant it then
forks, and runs only the tests that the mutant can affect, until the first one fails.
"""

import contextlib
import multiprocessing
import os
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

import pytest

from tests.mutants.rules import SWITCH, RuleMutant, install_import_hook
from tests.support.paths import REPOSITORY_ROOT

TIMEOUT_SECONDS = 900
"""The limit for one run of all the tests, on a busy machine."""
_EXIT_SECONDS = 10


@dataclass(frozen=True)
class Run:
    """One test that was run."""

    test_id: str
    has_failed: bool
    cpu_seconds: float
    uses: frozenset[tuple[str, bool | None]]
    """See `Switch.uses`."""

    def may_notice(self, mutant: RuleMutant) -> bool:
        """Return whether the test has got the opposite result from the mutant's predicate, or has read its words."""
        return (mutant.rule, not mutant.value if isinstance(mutant.value, bool) else None) in self.uses


@contextlib.contextmanager
def fork_server(test_paths: Sequence[str], folder: Path) -> Iterator[Callable[[RuleMutant], str | None]]:
    """Provide a function that returns the ID of a test which catches a mutant, or None if the mutant survives.

    Args:
        test_paths: The tests, relative to the repository.
        folder: An empty folder for the output and the temporary files of the tests.

    Raises:
        AssertionError: The tests cannot be collected, or one fails without a mutant.
    """
    output = folder / "output.txt"
    with _child("spawn", _serve, test_paths, output) as connection:

        def run(mutant: RuleMutant | None, test_ids: Sequence[str] | None) -> list[Run]:
            try:
                connection.send((mutant, test_ids))
                return _receive(connection)
            except EOFError, ConnectionError:
                raise AssertionError(f"The tests could not be run:\n{output.read_text()[-4000:]}") from None

        def run_without_mutant(test_ids: Sequence[str] | None) -> list[Run]:
            runs = run(None, test_ids)
            assert not runs[-1].has_failed, f"{runs[-1].test_id} fails even without a mutant."
            return runs

        all_runs = run_without_mutant(None)

        def catching_test(mutant: RuleMutant) -> str | None:
            # The case of a table that has the missing word in its ID is the most likely one to fail.
            word = mutant.change.removeprefix("without-")
            candidates = [each for each in all_runs if each.may_notice(mutant)]
            candidates.sort(key=lambda each: (word not in each.test_id.partition("[")[2], each.cpu_seconds))
            runs = run(mutant, [each.test_id for each in candidates]) if candidates else []
            if not runs or not runs[-1].has_failed:
                return None
            run_without_mutant([each.test_id for each in runs])
            return runs[-1].test_id

        yield catching_test


@contextlib.contextmanager
def _child(start_method: str, function: Callable[..., None], *arguments: object) -> Iterator[Connection]:
    """Run a function in another process, with the other end of the connection as its first argument."""
    own_end, other_end = multiprocessing.Pipe()
    process = multiprocessing.get_context(start_method).Process(target=function, args=(other_end, *arguments))
    with other_end:
        process.start()
    try:
        with own_end:
            yield own_end
    finally:
        process.join(_EXIT_SECONDS)
        process.kill()
        process.join()
        process.close()


def _receive(connection: Connection) -> Any:
    if not connection.poll(TIMEOUT_SECONDS):
        raise TimeoutError(f"The tests did not end within {TIMEOUT_SECONDS} s.")
    return connection.recv()


def _serve(connection: Connection, test_paths: Sequence[str], output: Path) -> None:
    os.chdir(REPOSITORY_ROOT)
    os.environ.pop("PYTEST_ADDOPTS", None)
    options = ["-x", "-q", "--tb=no", "-p", "no:cacheprovider", f"--basetemp={output.parent / 'tests'}"]
    with output.open("w", buffering=1) as file, contextlib.redirect_stdout(file), contextlib.redirect_stderr(file):
        pytest.main([*options, "--capture=no", *test_paths], plugins=[_ServingPlugin(connection)])


class _ServingPlugin:
    """Replaces pytest's loop over the tests by one over requests, each with a mutant and the tests to run."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    @pytest.hookimpl(tryfirst=True)
    def pytest_load_initial_conftests(self) -> None:
        # By now, pytest has installed its own import hook, which would otherwise come first.
        install_import_hook()

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        items = {item.nodeid: item for item in session.items}
        while items and not session.testsfailed:
            try:
                mutant, test_ids = self._connection.recv()
            except EOFError:
                break
            with _child("fork", _run_tests, mutant, [items[test_id] for test_id in test_ids or items]) as fork:
                self._connection.send(_receive(fork))
        return True


def _run_tests(connection: Connection, mutant: RuleMutant | None, items: Sequence[pytest.Item]) -> None:
    """Run tests until one fails, and send their runs."""
    SWITCH.active = mutant
    runs = []
    for item, next_item in zip(items, [*items[1:], None], strict=True):
        SWITCH.uses.clear()
        started_at = time.process_time()
        item.ihook.pytest_runtest_protocol(item=item, nextitem=next_item)
        has_failed = item.session.testsfailed > 0
        runs.append(Run(item.nodeid, has_failed, time.process_time() - started_at, frozenset(SWITCH.uses)))
        if has_failed:
            break
    connection.send(runs)
