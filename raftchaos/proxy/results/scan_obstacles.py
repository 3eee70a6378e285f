"""The reasons for which a node gives up a scan. The *client* of a scan is the program that chooses its faults."""

from __future__ import annotations

from raftchaos.common.schema.reason import BaseReason


class ScanClientLost(BaseReason, frozen=True):
    """The client did not renew the scan in time."""


class ScanTraceLost(BaseReason, frozen=True):
    """The proxy process restarted, and lost the scan's faults and the calls that it had recorded."""


class ScanDisturbed(BaseReason, frozen=True):
    """A fault that does not belong to the scan was active on one of its proxies."""

    proxy: str


ScanObstacle = ScanClientLost | ScanTraceLost | ScanDisturbed
"""Any reason for which a node gives up a scan."""
