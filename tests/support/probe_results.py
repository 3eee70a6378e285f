"""Probe results for the tests and simulations that do not run real probes."""

from collections.abc import Mapping
from typing import Final

from raftchaos.measurements.probe_failures import ProbeFailure, ResolverFailed, UnexpectedStatus

STATUS_503: Final = UnexpectedStatus(503, ("2xx",))
RESOLVER_DOWN: Final = ResolverFailed("no name server")
FAILURE_BY_OUTCOME: Final[Mapping[str, ProbeFailure | None]] = {"ok": None, "bad": STATUS_503, "unknown": RESOLVER_DOWN}
