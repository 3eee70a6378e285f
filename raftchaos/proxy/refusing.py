"""What faults have in common that refuse requests of a protocol, in the words of its server."""

from __future__ import annotations

from abc import abstractmethod
from typing import Any, ClassVar

from raftchaos.proxy.toxic import Client, Fault, Toxic


class RefusingToxic(Toxic):
    """Refuses what one connection asks for."""

    __slots__ = ("_count", "_fault", "_position", "protocol")

    def __init__(self, fault: RefusingFault, position: int) -> None:
        super().__init__()
        self._fault, self._position, self._count = fault, position, -1
        self.protocol = fault.protocol

    def not_http(self, kind: str, count: int = 1) -> None:
        if kind != f"skipped_{self.protocol}":
            self._fault.effect.add(kind, count)

    def refuse(self, request: Any) -> bytes | None:
        fault = self._fault
        if (answer := fault.answer(request)) is None:
            return None
        self._count += 1
        if not fault.hits(self._position, self._count):
            fault.passed()
            return None
        fault.effect.touch(fault.kind(request))
        return answer

    def amend(self, request: Any) -> Any:
        return self._fault.amend(request) if self._fault.probability == 1 else None  # else it is in no such state


class RefusingFault(Fault):
    """Its `probability` is the part of the requests that are refused."""

    protocol: ClassVar[str]
    """As connections name it, such as redis."""

    @abstractmethod
    def answer(self, request: Any) -> bytes | None:
        """The error for this; None if such a server would do it."""

    @abstractmethod
    def kind(self, request: Any) -> str:
        """The count of its effect to which this belongs."""

    def amend(self, request: Any) -> Any:
        """See `Toxic`."""
        return None

    def toxic(self, position: int, client: Client, now: float) -> Toxic | None:
        if self.sample is not None and not self.sample.has(client.address, position):
            self.effect.add("control")
            return None
        return RefusingToxic(self, position)
