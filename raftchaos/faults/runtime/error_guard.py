"""Keeps a bug in a fault's implementation from crashing raftchaos.

Unexpected exceptions are converted to `RaftchaosError`, which callers already handle.
"""

import contextlib
import logging
from collections.abc import Callable, Iterable, Iterator

from raftchaos.common.errors import HostEnvironmentError, RaftchaosError
lazy from raftchaos.faults.base import Fault

log = logging.getLogger(__name__)


@contextlib.contextmanager
def wrap_unexpected_errors(error_type: type[RaftchaosError], fault: str) -> Iterator[None]:
    """Log any exception other than a `RaftchaosError`, and raise it again as `error_type`.

    `fault` is the name of the fault type, for use in messages.
    """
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
    """Create a fault for each type in `names` by calling `make`, and check whether this machine supports it.

    A type is unsupported if its `unsupported_reason` method returns a reason, or if that method or `make` raises an
    exception.

    Returns:
        Two dictionaries keyed by type: the supported faults, and the reasons why the other types are unsupported.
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
