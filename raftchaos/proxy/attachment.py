"""The chain of toxics on one connection, kept in step with the faults of its proxy.

Two kinds of fault are attached late. A fault that spares kubelet probes waits until the connection is known to come
from a real client. A fault that matches on the host waits until the client has sent its TLS server name (SNI).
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
    """The toxics of one connection, in the order of their faults."""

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

    def __init__(self, tracker: Tracker) -> None:
        self._messages = tracker
        self._address = ""
        self._by_fault: dict[Fault, Toxic | None] = {}
        self._sampled: dict[Fault, bool] = {}  # This has an entry for each fault that samples connections.
        self.of_proxy: list[Fault] = []
        """All faults on the proxy. Call `update` after changing them."""
        self.toxics: list[Toxic] = []
        """The toxics of the faults that selected this connection."""
        self.enders: list[Toxic] = []
        """The subset of `toxics` that may close the connection."""
        self.on_bytes = False
        """Whether there is at least one toxic, and all of them act only on bytes."""
        self.fresh = True
        """The value of `ClientInfo.is_new` for faults that are attached now."""
        self.first: FirstWords | None = None
        """The detector, for as long as it is unclear whether the connection is a kubelet probe."""
        self.silent_at = NEVER
        """The time at which a connection that is still silent counts as a real client's."""
        self.of_clients = True
        """Whether the connection comes from a real client. While this is false, faults that spare probes are left out.
        """
        self.unnamed = False
        """Whether a fault is waiting for the client's TLS server name."""

    def open(self, faults: Iterable[Fault], address: str, now: float) -> None:
        """Initialize the chain for a new connection from an IP address, given the faults on the proxy."""
        self._address = address
        self.of_proxy = list(faults)
        if spared_probes := [probe for fault in self.of_proxy for probe in fault.spares]:
            self.first = FirstWords(spared_probes)
            self.silent_at = now + SILENT
            self.of_clients = False

    def is_kubelet(self, direction: int, data: bytes) -> bool | None:
        """Return whether the first data shows a kubelet probe, or None if more data is needed.

        On a probe's connection the service never speaks first, except to send its HTTP/2 settings.
        """
        assert self.first is not None
        if direction == UPSTREAM:
            return self.first.of_kubelet(data)
        return None if speaks_http2(data) else False

    def know(self, *, is_real_client: bool) -> None:
        """Record whether the connection comes from a real client or from the kubelet."""
        self.first = None
        self.silent_at = NEVER
        self.of_clients = is_real_client

    def update(self, now: float) -> Iterator[Toxic]:
        """Attach the faults that apply now, and detach the others.

        This generator yields each detached toxic, because that toxic may want to close the connection. The update is
        complete only when the generator is exhausted.
        """
        faults = [fault for fault in self.of_proxy if self.of_clients or not fault.spares]
        self.unnamed = self._messages.host is None and any(fault.match.hosts for fault in faults)
        if self.unnamed:
            faults = [fault for fault in faults if not fault.match.hosts]
        previous = self._by_fault
        self._by_fault = {
            fault: previous[fault] if fault in previous else self._new_toxic(fault, now) for fault in faults
        }
        for fault, toxic in previous.items():
            if toxic is not None and fault not in self._by_fault:
                toxic.gone = True
                self._succeed(fault, toxic)
                toxic.leave(now)
                toxic.closed()
                yield toxic
        self.toxics = toxics = [toxic for toxic in self._by_fault.values() if toxic is not None]
        self.enders = [toxic for toxic in toxics if toxic.ends]
        self.on_bytes = bool(toxics) and all(toxic.on_bytes for toxic in toxics)
        memberships = [sampled for fault, sampled in self._sampled.items() if fault in self._by_fault]
        self._messages.sampled = any(memberships) if memberships else None

    def drop(self) -> None:
        """Detach all toxics because the connection has closed."""
        for toxic in self.toxics:
            toxic.closed()
        self._by_fault = {}
        self.toxics = []
        self.enders = []
        self.unnamed = False
        self.on_bytes = False

    def _succeed(self, fault: Fault, toxic: Toxic) -> None:
        """Pass the state of a detached toxic to the toxic of the fault that replaces it, if there is one."""
        for other_fault, successor in self._by_fault.items():
            if fault.order and other_fault.order == fault.order and successor is not None:
                successor.succeed(toxic)

    def _new_toxic(self, fault: Fault, now: float) -> Toxic | None:
        tracker = self._messages
        toxic = fault.attach(Client(self._address, self.fresh, tracker.host or "", self._sampled), now)
        if toxic is not None:
            if tracker.kind and not tracker.unfollowed:
                toxic.not_http(tracker.kind)
            tracker.tell_remarks(toxic)
        return toxic
