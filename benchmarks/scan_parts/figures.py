"""The figures of a scan, their file, and the comparison of two scans."""

import math
from collections.abc import Mapping
from pathlib import Path

import msgspec

_FILE = Path(__file__).with_name("figures.json")
_TOLERANCES = {"trials": 0.1, "requests": 0.25, "restarts": 0.25, "cpu_seconds": 0.3}
"""The share by which each figure may grow. A scan sends requests while it waits, so their number varies with timing."""


class Figures(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """What one scan has cost and found."""

    trials: int
    requests: int
    """The requests that have reached the service."""
    restarts: int
    """The starts of the service after the first."""
    findings: tuple[str, ...]
    """The sorted fingerprints."""
    cpu_seconds: float
    """The CPU time of the processes of raftchaos, without that of the service, its servers and its flows."""
    load_per_core: float
    """The machine's load average at the end. Above 1, other programs have competed with the scan."""


def load_figures() -> dict[str, Figures]:
    """Return the stored figures of each row."""
    return msgspec.json.decode(_FILE.read_bytes(), type=dict[str, Figures])


def store_figures(rows: Mapping[str, Figures]) -> None:
    """Replace the stored figures."""
    _FILE.write_bytes(msgspec.json.format(msgspec.json.encode(rows), indent=2) + b"\n")


def regressions(measured: Figures, stored: Figures) -> list[str]:
    """Describe each finding that is lost or new, and each figure that has grown by more than its tolerance."""
    lines = [f"The finding {finding} is lost." for finding in stored.findings if finding not in measured.findings]
    lines += [f"The finding {finding} is new." for finding in measured.findings if finding not in stored.findings]
    for name, tolerance in _TOLERANCES.items():
        limit = math.ceil(getattr(stored, name) * (1 + tolerance))
        if getattr(measured, name) > limit:
            lines.append(f"Found {getattr(measured, name)} for {name}, expected at most {limit}.")
    return lines
