"""The settings of a scan."""

import re
from dataclasses import dataclass
from signal import Signals
from typing import Final

from raftchaos.scan.model.roles import NO_OVERRIDES, TableOverrides

DATABASE_PASSWORD_VARIABLE: Final = "RAFTCHAOS_DATABASE_PASSWORD"
"""The start of the environment variables with the passwords that the scan needs to read rows."""
MIN_COVERAGE_PERCENT: Final = 50
"""The share of the calls that a pass needs. They seldom show more than the commit points, which must all be tested."""
CIRCUIT_BREAKER_FACTOR: Final = 6.5
"""How much longer recovery may take after many failures, which can open a circuit breaker for as long as 60 s."""
_QUIET_SHARE_OF_OUTAGE: Final = 2 / 3
"""A backoff that doubles from one second has its first attempt after an outage of 12 s within another 8 s."""


@dataclass(frozen=True)
class ScanSettings:
    """The time limits of a scan, and the way in which it stops its target."""

    timeout_seconds: float = 10.0
    """How long a request may wait for a dependency. A longer wait is a finding of the timeout check."""
    recovery_seconds: float = 10.0
    """How long a service may keep failing after a single failed call. A longer time is a finding, too."""
    startup_seconds: float = 60.0
    """How long a restarted service may take until it responds well."""
    budget_seconds: float = 600.0
    """The time after which the scan stops, and lists the remaining trials as not tested."""
    webhooks: tuple[str, ...] = ()
    """Patterns for the names of further requests whose senders read only the status of the response."""
    stop_signal: Signals = Signals.SIGTERM
    """The signal with which a deployment asks the service or the worker to stop."""
    stop_grace_seconds: float = 30.0
    """The time from that signal until SIGKILL. The default is that of Kubernetes."""
    outage_seconds: float = 12.0
    """The longest time for which the dependency of a job is down. No trace shows when its retries have ended."""
    tables: TableOverrides = NO_OVERRIDES
    """The tables and columns whose roles the user has named."""
    set_up_steps: tuple[str, ...] = ()
    """Patterns for the names of the steps of the user's flows that run, but get no faults."""

    @property
    def quiet_seconds(self) -> float:
        """The time without a call after which a job is taken to have ended. It grows with the outage."""
        return self.outage_seconds * _QUIET_SHARE_OF_OUTAGE


@dataclass(frozen=True)
class WorkerSettings:
    """The trials that the scan of a worker runs, and its demands on the worker."""

    recovery_seconds: float = 30.0
    """How long jobs may stay open after a fault while the worker finishes no job at all."""
    forbids_duplicates: bool = False
    """Whether a job that is done twice is a finding. It is counted in any case."""
    selection: tuple[str, ...] = ()
    """The kinds of fault, or the names of single trials, to run. If it is empty, all trials run."""
    tables: TableOverrides = NO_OVERRIDES
    """The tables whose roles the user has named."""


def password_variable(address: str) -> str:
    """Return the name of the variable that gives the password of the database server at an address.

    The name of its dependency would not do: of two PostgreSQL servers, the one that is called first is `postgresql`.
    """
    without_localhost = re.sub(r"^(localhost|127\.0\.0\.1|\[::1\]):", "", address)
    return "_".join([DATABASE_PASSWORD_VARIABLE, *re.findall("[A-Z0-9]+", without_localhost.upper())])
