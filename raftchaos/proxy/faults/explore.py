"""explore: a proxy takes part in a search for weak spots."""

from __future__ import annotations

from typing import ClassVar

from raftchaos.core.tickets import Deal, Seen
from raftchaos.proxy.toxic import Client, Fault, Toxic


class Explore(Fault):
    """`exploration`."""

    type: ClassVar[str] = "explore"

    def exchange(self, deal: Deal | None, now: float) -> Seen:
        """Take a new deal, if there is one; returns what was seen since the last call."""
        return Seen(unused=tuple(ticket.number for hand in (deal.hands if deal else ()) for ticket in hand.tickets))

    def toxic(self, position: int, client: Client, now: float) -> Toxic | None:
        return None
