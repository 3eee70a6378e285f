"""The connections that still pass through a node's proxy after their redirect has ended."""

from __future__ import annotations

from raftchaos.common.schema.api_body import ApiObject


class RelayedConnections(ApiObject, frozen=True):
    """The connections from one client to one destination that are still relayed, without any fault."""

    client: str
    destination: str
    count: int
