"""The declarations of the probe types, which check a service's steady state.

A probe type is a module that is named after it, and its name in `ProbeName` below. `tcp` is the one to copy. It has:

- The *parameters*, which say what the probe checks, such as an address.
- The expectation (`expect` in documents), which says which results count as good.
- The function `check`, which does its I/O through the `Network` that it is handed. It returns one of
  `raftchaos.measurements.probe_failures`, which is imported with `lazy` because validation does not need it. A type
  that needs more than a function has a module in `raftchaos.probes.probers` instead.
- `PROBE`, a `ProbeType`, which combines these with the type's traits, a summary and an example.

Most probes are *polled*: a node repeats the check and records each result. The exceptions are `traffic`, which
evaluates the existing requests that pass through the proxies, and `service`, which watches a running service.

Two modules are no probe types. `base` holds `ProbeType`, and the value types and base classes that the types share.
`http_requests` declares the requests and logins that the `http` probe shares with loads.

Nothing here performs I/O. `raftchaos.probes.runtime` runs the probes.
"""

from functools import cache
from importlib import import_module
from typing import Final, Literal, get_args

from raftchaos.probes.catalog.base import UNSUPPORTED_PROBE, ProbeType

# The names are registered and not discovered. Validation then loads only the types that a document uses, and the schema
# lists them in a useful order.
ProbeName = Literal[
    "service",
    "traffic",
    "http",
    "tcp",
    "grpc",
    "prometheus",
    "alert",
    "kubernetes",
    "health",
    "command",
    "process",
    "file",
]
"""The probe types, with the most commonly needed ones first."""
PROBES: Final[tuple[str, ...]] = get_args(ProbeName)

CheckName = Literal["http", "grpc"]
"""The types that a check of a suite can have."""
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
