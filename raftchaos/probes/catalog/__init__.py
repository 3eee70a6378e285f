"""The declarations of the probe types, which check whether a service is healthy (in its *steady state*).

Each module is named after one probe type and defines three things:

- The *parameters* say what the probe checks, such as a URL.
- The *expectation* (`expect` in documents) says which results count as good.
- `PROBE`, a `ProbeType`, is the catalog entry that combines the parameters and the expectation with a summary and an
  example.

Most probes are *polled*: a node repeats the check and records each result. The exceptions are `traffic`, which
evaluates the existing requests that pass through the proxies, and `service`, which watches a running service.

`base` holds the value types and base classes that the probe types share. The ways in which a check can fail are in
`raftchaos.measurements.probe_failures`.

This package only describes probes. `raftchaos.probes.runtime` runs them.
"""

from __future__ import annotations

from functools import cache
from importlib import import_module
from typing import Final, Literal, get_args

from raftchaos.probes.catalog.base import UNSUPPORTED_PROBE, ProbeType

ProbeName = Literal[
    "service", "traffic", "http", "tcp", "prometheus", "alert", "kubernetes", "health", "command", "process", "file"
]
"""The probe types, with the most commonly needed ones first."""
PROBES: Final[tuple[str, ...]] = get_args(ProbeName)

ActionName = Literal["http", "command"]
"""The probe types that can also be the action of a hook."""


@cache
def probe_type(name: str) -> ProbeType:
    """Import and return the catalog entry of a probe type."""
    probe: ProbeType = import_module(f"{__name__}.{name}").PROBE
    return probe


def probe_traits(name: str) -> ProbeType:
    """Return the catalog entry of a stored probe's type, or `UNSUPPORTED_PROBE` if only a newer release knows it."""
    return probe_type(name) if name in PROBES else UNSUPPORTED_PROBE
