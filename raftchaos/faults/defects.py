"""A fault that raises an unexpected exception has a defect, which must not end the peer."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING

from raftchaos.errors import MachineUnusable, RaftchaosError

if TYPE_CHECKING:
    from raftchaos.faults.base import Fault

log = logging.getLogger(__name__)


@contextlib.contextmanager
def told_as(wanted: type[RaftchaosError], fault: str) -> Iterator[None]:
    """Turns any exception of the body that is no `RaftchaosError` into `wanted`, and logs where it came from."""
    try:
        yield
    except RaftchaosError:
        raise
    except Exception as error:
        log.exception("defect in the fault %s", fault)
        said = f"{type(error).__name__}: {error}"
        raise wanted(f"defect in the fault {fault}: {said}", hint="the log of the node has the traceback") from error


def usable(names: Iterable[str], make: Callable[[str], Fault]) -> tuple[dict[str, Fault], dict[str, str]]:
    """The faults that this machine can inject, and for the others why not. A fault that cannot be built, or whose
    `why_not` fails, counts as one of the others."""
    faults: dict[str, Fault] = {}
    unable: dict[str, str] = {}
    for name in sorted(names):
        try:
            with told_as(MachineUnusable, name):
                fault = make(name)
                lacking = fault.why_not()
                problem = f"{lacking}; the peer looks again when it is restarted" if lacking else None
        except RaftchaosError as error:
            problem = str(error)
        if problem:
            unable[name] = problem
        else:
            faults[name] = fault
    return faults, unable
