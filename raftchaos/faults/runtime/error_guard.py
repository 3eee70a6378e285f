"""Keeps a bug in a fault from crashing the peer, by turning unexpected exceptions into ordinary errors."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING

from raftchaos.errors import HostEnvironmentError, RaftchaosError

if TYPE_CHECKING:
    from raftchaos.faults.base import Fault

log = logging.getLogger(__name__)


@contextlib.contextmanager
def wrap_unexpected_errors(error_type: type[RaftchaosError], fault: str) -> Iterator[None]:
    """Log any exception other than a `RaftchaosError`, and raise it again as `error_type`."""
    try:
        yield
    except RaftchaosError:
        raise
    except Exception as error:
        log.exception("defect in the fault %s", fault)
        description = f"{type(error).__name__}: {error}"
        raise error_type(
            f"defect in the fault {fault}: {description}", hint="see the node's log for the traceback"
        ) from error


def build_supported_faults(
    names: Iterable[str], make: Callable[[str], Fault]
) -> tuple[dict[str, Fault], dict[str, str]]:
    """Return the faults that this machine can inject, and the reason for each type that it cannot.

    A fault is also unsupported if creating it or calling its `unsupported_reason` raises an exception.
    """
    faults: dict[str, Fault] = {}
    unsupported: dict[str, str] = {}
    for name in sorted(names):
        try:
            with wrap_unexpected_errors(HostEnvironmentError, name):
                fault = make(name)
                reason = fault.unsupported_reason()
                problem = f"{reason}; the peer checks again when it is restarted" if reason else None
        except RaftchaosError as error:
            problem = str(error)
        if problem:
            unsupported[name] = problem
        else:
            faults[name] = fault
    return faults, unsupported
