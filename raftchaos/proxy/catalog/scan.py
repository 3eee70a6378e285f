"""The internal `scan` fault, which makes proxies record their calls and inject the faults that a scan chooses.

An experiment document cannot specify this fault. The API creates it when a client starts a scan.

A scan covers the proxies that it names, and all temporary proxies of one *owner*, the client that captures a program's
connections. The temporary proxies form a single target, `OWNER/*`, because more of them may appear during the scan.
"""

from __future__ import annotations

from typing import Annotated, Final

from raftchaos.proxy.spec.fault_parameters import ProxyFaultType, ProxyParameters

_GROUP_SUFFIX: Final = "/*"


def proxy_group(owner: str) -> str:
    """Return the name that stands for all temporary proxies of an owner. It is not a valid name for a proxy."""
    return owner + _GROUP_SUFFIX


def is_proxy_group(name: str) -> bool:
    """Return whether a name is a result of `proxy_group`."""
    return name.endswith(_GROUP_SUFFIX)


class ScanParameters(ProxyParameters):
    """Makes proxies take part in a scan. By itself, it does not affect any traffic."""

    supports_pods = False

    owner: Annotated[str | None, "The owner whose temporary proxies take part, in addition to those in `proxy`."] = None

    def target_proxies(self, available: list[str]) -> list[str]:
        """Return the names in `proxy`. Unlike other faults, a scan never defaults to all proxies."""
        return list(self.proxy or ())

    def target_groups(self) -> list[str]:
        return [] if self.owner is None else [proxy_group(self.owner)]


FAULT = ProxyFaultType(
    type="scan",
    parameters=ScanParameters,
    protocol="tcp",
    summary="calls through proxies are recorded, and get the faults that a scan chooses",
    activity_phrase="during the scan",
)
