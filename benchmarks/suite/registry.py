"""The registry of cases."""

import enum
import fnmatch
import importlib
import pkgutil
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from benchmarks.suite import cases
from benchmarks.suite.meter import Measurement
from benchmarks.suite.workbench import Workbench

type CaseFunction = Callable[[Workbench, int], Measurement]
"""Does the work for a size of input, and raises an exception if it was not done."""


class Figure(enum.StrEnum):
    """The figure by which the subjects of a case are compared."""

    CPU = "cpu"
    SERVER_CPU = "serverCpu"
    WALL = "wall"
    CORE_SHARE = "coreShare"
    """The server's CPU time for each second."""
    RATE = "rate"
    """Operations a second, the only figure of which more is better."""

    def of(self, cost: Measurement) -> float:
        """Return this figure of a measurement."""
        match self:
            case Figure.CPU:
                return cost.cpu_seconds
            case Figure.SERVER_CPU:
                return cost.server_cpu_seconds
            case Figure.WALL:
                return cost.wall_seconds
            case Figure.CORE_SHARE:
                return cost.server_cpu_seconds / cost.wall_seconds
            case Figure.RATE:
                assert cost.operations is not None
                return cost.operations / cost.wall_seconds


class Rival(NamedTuple):
    """Another tool for the same job."""

    name: str
    function: CaseFunction


@dataclass(frozen=True, kw_only=True)
class Case:
    """One feature through one interface."""

    name: str
    """FEATURE.INTERFACE, where the interface is cli, api, python, console, scrape or operator, or is missing."""
    function: CaseFunction
    group: str
    """The module of the case. The cases of a group share their workbenches."""
    sizes: tuple[int, ...] = (1,)
    """The usual size of the input and ten times that, or a single one if the work has no input that can grow."""
    unit: str | None = None
    """What the sizes count, such as "rows"."""
    figure: Figure = Figure.CPU
    rival: Rival | None = None
    rounds: int = 1
    """The number of turns of each subject, of which the median counts."""
    is_simultaneous: bool = False
    """Whether the subjects work at the same time. Only for work that leaves the machine nearly idle."""
    install: Callable[[], object] | None = None
    """Downloads what the case needs, before the run leaves the machine's network."""
    title: str | None = None
    """The label of the case in the documentation's table, which has only the cases with a title."""


_CASES: dict[str, Case] = {}


def tenfold(usual_size: int) -> tuple[int, int]:
    """Return the usual size of an input, and ten times that."""
    return usual_size, 10 * usual_size


def case(name: str, **fields: Any) -> Callable[[CaseFunction], CaseFunction]:
    """Return a decorator that registers a function as a case, with further fields of `Case`."""

    def register(function: CaseFunction) -> CaseFunction:
        if name in _CASES:
            raise ValueError(f"there are two cases named {name}")
        module = getattr(function, "func", function).__module__  # A partial has no module of its own.
        _CASES[name] = Case(name=name, function=function, group=module, **fields)
        return function

    return register


def select_cases(patterns: Sequence[str]) -> list[Case]:
    """Return the cases that match any pattern, or all without one. A feature's name matches all of its interfaces.

    Raises:
        LookupError: A pattern matches no case.
    """
    for module in pkgutil.iter_modules(cases.__path__):
        importlib.import_module(f"{cases.__name__}.{module.name}")
    selected: set[str] = set()
    for pattern in patterns or ["*"]:
        names = fnmatch.filter(_CASES, pattern) + fnmatch.filter(_CASES, f"{pattern}.*")
        if not names:
            raise LookupError(f"no case matches {pattern}; --list shows them")
        selected.update(names)
    return [known for known in _CASES.values() if known.name in selected]
