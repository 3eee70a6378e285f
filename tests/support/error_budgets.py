"""A pytest plugin for mistakes that a single case may make, but only a small share of all cases.

A test counts its attempts and mistakes with the fixture `count_mistakes`. The run fails if a budget is exceeded among
the selected tests, and its summary names the cases with mistakes.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

import pytest

_PROPERTY = "error_budget"


class ErrorBudget(NamedTuple):
    """A kind of mistake, and the share of all attempts that may make it."""

    description: str
    max_share: float


CountMistakes = Callable[[ErrorBudget, int, int], None]
"""Takes a budget, the number of mistakes, and the number of attempts."""


@pytest.fixture
def count_mistakes(record_property: Callable[[str, object], None]) -> CountMistakes:
    """Provide a function that counts against a budget. The counts travel in the test's report, from any worker."""

    def count(budget: ErrorBudget, mistakes: int, attempts: int) -> None:
        record_property(_PROPERTY, (*budget, mistakes, attempts))

    return count


@dataclass
class _Tally:
    mistakes: int = 0
    attempts: int = 0
    tests_with_mistakes: list[str] = field(default_factory=list)

    def exceeds(self, budget: ErrorBudget) -> bool:
        return self.mistakes > budget.max_share * self.attempts


class _Accounting:
    """The hooks that add up the counts of all tests."""

    def __init__(self) -> None:
        self._tallies: dict[ErrorBudget, _Tally] = {}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when != "call":
            return
        for description, max_share, mistakes, attempts in (
            value for name, value in report.user_properties if name == _PROPERTY
        ):
            tally = self._tallies.setdefault(ErrorBudget(description, max_share), _Tally())
            tally.mistakes += mistakes
            tally.attempts += attempts
            if mistakes:
                tally.tests_with_mistakes.append(report.nodeid)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        is_exceeded = any(tally.exceeds(budget) for budget, tally in self._tallies.items())
        if is_exceeded and session.exitstatus == pytest.ExitCode.OK:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        for budget, tally in self._tallies.items():
            label = "FAILED" if tally.exceeds(budget) else "Within its budget:"
            counts = f"{tally.mistakes} of {tally.attempts}, expected at most {budget.max_share:.0%}"
            terminalreporter.write_line(f"{label} {budget.description}: {counts}")
            for test in tally.tests_with_mistakes:
                terminalreporter.write_line(f"    {test}")


def pytest_configure(config: pytest.Config) -> None:
    """Add up the counts in the process that receives the reports of all workers."""
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(_Accounting())
