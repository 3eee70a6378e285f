"""A `RefusingFault` answers the requests of a protocol such as Redis with the errors that a real server would send."""

from __future__ import annotations

from abc import abstractmethod
from typing import Any, ClassVar

from raftchaos.proxy.toxic import ClientInfo, Toxic, TrafficFault


class RefusingToxic(Toxic):
    """Refuses the selected requests of one connection."""

    __slots__ = ("_fault", "_position", "_request_number", "protocol")

    def __init__(self, fault: RefusingFault, position: int) -> None:
        super().__init__()
        self._fault = fault
        self._position = position
        self._request_number = -1
        self.protocol = fault.protocol

    def on_not_http(self, kind: str, count: int = 1) -> None:
        if kind != f"skipped_{self.protocol}":
            self._fault.effect.add(kind, count)

    def refuse(self, request: Any) -> bytes | None:
        fault = self._fault
        if (reply := fault.error_reply(request)) is None:
            return None
        self._request_number += 1
        if not fault.is_hit(self._position, self._request_number):
            fault.count_passed()
            return None
        fault.effect.touch(fault.counter_name(request))
        return reply

    def amend(self, request: Any) -> Any:
        # A server that refuses only a random share of the requests has no state that it could report.
        return self._fault.amend(request) if self._fault.probability == 1 else None


class RefusingFault(TrafficFault):
    """A fault that imitates a failing server. `probability` is the share of requests that it refuses."""

    protocol: ClassVar[str]
    """The name by which the engine identifies the protocol, such as "redis"."""

    @abstractmethod
    def error_reply(self, request: Any) -> bytes | None:
        """Return the error reply for a request, or None if a server in the imitated state would accept it."""

    @abstractmethod
    def counter_name(self, request: Any) -> str:
        """Return the name of the effect counter under which a refusal of this request is counted."""

    def amend(self, request: Any) -> Any:
        """Return the data that makes a query about the server's state report the imitated state; see `Toxic.amend`."""
        return None

    def create_toxic(self, position: int, client: ClientInfo, now: float) -> Toxic | None:
        if self.sample is not None and not self.sample.contains(client.address, position):
            self.effect.add("control")
            return None
        return RefusingToxic(self, position)
