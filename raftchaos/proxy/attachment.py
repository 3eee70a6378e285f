"""Which faults of a proxy are on one connection, and their toxics.

Some faults wait until it is known who has connected, the kubelet or a client, or which host the client wants.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from raftchaos.proxy.commands import UPSTREAM
from raftchaos.proxy.delayline import NEVER
from raftchaos.proxy.http2 import speaks_http2
from raftchaos.proxy.probing import SILENT, FirstWords
from raftchaos.proxy.toxic import Client, Fault, Toxic
from raftchaos.proxy.tracking import Tracker


class Attachment:
    """The faults of one connection."""

    __slots__ = (
        "_address",
        "_by_fault",
        "_messages",
        "_sampled",
        "enders",
        "first",
        "fresh",
        "of_clients",
        "of_proxy",
        "on_bytes",
        "silent_at",
        "toxics",
        "unnamed",
    )

    def __init__(self, messages: Tracker) -> None:
        self._messages = messages
        self._address = ""
        self._by_fault: dict[Fault, Toxic | None] = {}
        self._sampled: dict[Fault, bool] = {}  # faults that take a sample of connections, and whether this one is in it
        self.of_proxy: list[Fault] = []
        """All that are on the proxy; `update` follows a change."""
        self.toxics: list[Toxic] = []
        """Of those that touch this connection."""
        self.enders: list[Toxic] = []
        """Those of them that may end it."""
        self.on_bytes = False
        """There are some, and all act on bytes alone."""
        self.fresh = True
        """See `Client.fresh`."""
        self.first: FirstWords | None = None
        """Until it is known whether the kubelet has connected."""
        self.silent_at = NEVER
        """When it has not, if nothing was said."""
        self.of_clients = True
        """A client has connected. Until that is known, and for the kubelet, faults that spare it do nothing."""
        self.unnamed = False
        """A fault waits until the client has named the service."""

    def open(self, faults: Iterable[Fault], address: str, now: float) -> None:
        """Somebody has connected from this IP address, while these faults are on the proxy."""
        self._address, self.of_proxy = address, list(faults)
        if spared := [probe for fault in self.of_proxy for probe in fault.spares]:
            self.first, self.silent_at, self.of_clients = FirstWords(spared), now + SILENT, False

    def is_kubelet(self, direction: int, data: bytes) -> bool | None:
        """What these first words say; None: the next ones will tell. The kubelet speaks first, except after the
        settings of HTTP/2."""
        assert self.first is not None
        if direction == UPSTREAM:
            return self.first.of_kubelet(data)
        return None if speaks_http2(data) else False

    def know(self, *, clients: bool) -> None:
        """This is a connection of clients, or of the kubelet."""
        self.first, self.silent_at, self.of_clients = None, NEVER, clients

    def update(self, now: float) -> Iterator[Toxic]:
        """Attach the faults that apply now. Yields each toxic that has left, since it may end the connection; the
        update is complete once all were taken."""
        faults = [fault for fault in self.of_proxy if self.of_clients or not fault.spares]
        self.unnamed = self._messages.host is None and any(fault.match.hosts for fault in faults)
        if self.unnamed:
            faults = [fault for fault in faults if not fault.match.hosts]
        before = self._by_fault
        self._by_fault = {fault: before[fault] if fault in before else self._new_toxic(fault, now) for fault in faults}
        for fault, toxic in before.items():
            if toxic is not None and fault not in self._by_fault:
                toxic.gone = True
                self._succeed(fault, toxic)
                toxic.leave(now)
                toxic.closed()
                yield toxic
        self.toxics = toxics = [toxic for toxic in self._by_fault.values() if toxic is not None]
        self.enders = [toxic for toxic in toxics if toxic.ends]
        self.on_bytes = bool(toxics) and all(toxic.on_bytes for toxic in toxics)
        groups = [sampled for fault, sampled in self._sampled.items() if fault in self._by_fault]
        self._messages.sampled = any(groups) if groups else None

    def drop(self) -> None:
        """The connection is over."""
        for toxic in self.toxics:
            toxic.closed()
        self._by_fault, self.toxics, self.enders = {}, [], []
        self.unnamed = self.on_bytes = False

    def _succeed(self, fault: Fault, toxic: Toxic) -> None:
        for other, heir in self._by_fault.items():
            if fault.order and other.order == fault.order and heir is not None:
                heir.succeed(toxic)

    def _new_toxic(self, fault: Fault, now: float) -> Toxic | None:
        messages = self._messages
        toxic = fault.attach(Client(self._address, self.fresh, messages.host or "", self._sampled), now)
        if toxic is not None:
            if messages.kind and not messages.unfollowed:
                toxic.not_http(messages.kind)
            messages.tell_remarks(toxic)
        return toxic
