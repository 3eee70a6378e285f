"""The chain of toxics on one connection, kept in sync with the faults of the connection's proxy.

A *real client* is any client other than the Kubernetes kubelet. The *tracker* parses the connection's traffic and
detects its protocol.

Two kinds of fault are attached late. A fault that exempts the kubelet's health probes waits until the connection is
known to come from a real client. A fault that applies only to certain host names waits until the client has sent its
TLS server name (SNI).
"""

from collections.abc import Iterable, Iterator

from raftchaos.proxy.commands import UPSTREAM
from raftchaos.proxy.engine.kubelet_detector import SILENCE_TIMEOUT_SECONDS, KubeletDetector
from raftchaos.proxy.protocols.http1.tracker import Http1Tracker
from raftchaos.proxy.toxics.call_tracker import CallTracker
from raftchaos.proxy.toxics.delay_queue import NEVER
from raftchaos.proxy.toxics.toxic import ClientInfo, Toxic, TrafficFault


class ToxicChain:
    """The toxics of one connection, in the order of their faults."""

    __slots__ = (
        "_calls",
        "_client_address",
        "_in_sample",
        "_toxic_by_fault",
        "_tracker",
        "acts_on_bytes_only",
        "awaits_server_name",
        "closing_toxics",
        "is_new",
        "is_real_client",
        "kubelet_detector",
        "proxy_faults",
        "silence_deadline",
        "toxics",
    )

    def __init__(self, tracker: Http1Tracker, calls: CallTracker) -> None:
        self._calls = calls
        self._tracker = tracker
        self._client_address: str | None = None
        self._toxic_by_fault: dict[TrafficFault, Toxic | None] = {}
        # For each fault that affects only a sample of the clients: whether this connection is in that sample.
        self._in_sample: dict[TrafficFault, bool] = {}
        self.proxy_faults: list[TrafficFault] = []
        """All faults on the proxy. Call `update` after changing them."""
        self.toxics: list[Toxic] = []
        """The toxics of the faults that selected this connection."""
        self.closing_toxics: list[Toxic] = []
        """The subset of `toxics` that may close the connection."""
        self.acts_on_bytes_only = False
        """Whether there is at least one toxic, and all toxics treat the connection as a plain byte stream."""
        self.is_new = True
        """Whether a fault that is attached now should treat the connection as new rather than as already open."""
        self.kubelet_detector: KubeletDetector | None = None
        """The detector of kubelet probes. It is None once the client is identified, or if no fault exempts probes."""
        self.silence_deadline = NEVER
        """The time after which a connection that has sent nothing is assumed to come from a real client."""
        self.is_real_client = True
        """Whether the connection comes from a real client. If false, faults that exempt probes are not attached."""
        self.awaits_server_name = False
        """Whether a fault is waiting for the client's TLS server name."""

    def open(self, faults: Iterable[TrafficFault], address: str | None, now: float) -> None:
        """Initialize the chain for a new connection from an IP address, given the faults on the proxy."""
        self._client_address = address
        self.proxy_faults = list(faults)
        if exempt_probes := [probe for fault in self.proxy_faults for probe in fault.exempt_probes]:
            self.kubelet_detector = KubeletDetector(exempt_probes)
            self.silence_deadline = now + SILENCE_TIMEOUT_SECONDS
            self.is_real_client = False

    def is_kubelet(self, direction: int, data: bytes) -> bool | None:
        """Inspect early data, and return whether the connection is a kubelet probe, or None if more data is needed."""
        assert self.kubelet_detector is not None
        if direction == UPSTREAM:
            return self.kubelet_detector.is_kubelet(data)
        return False if self.kubelet_detector.is_ruled_out_by_service(data) else None

    def set_client_kind(self, *, is_real_client: bool) -> None:
        """Record whether the connection comes from a real client or from the kubelet."""
        self.kubelet_detector = None
        self.silence_deadline = NEVER
        self.is_real_client = is_real_client

    def update(self, now: float) -> Iterator[Toxic]:
        """Attach the faults that apply now, and detach the others.

        This generator yields each detached toxic, because that toxic may want to close the connection. The update is
        complete only when the generator is exhausted.
        """
        faults = [fault for fault in self.proxy_faults if self.is_real_client or not fault.exempt_probes]
        self.awaits_server_name = self._tracker.host is None and any(fault.match.hosts for fault in faults)
        if self.awaits_server_name:
            faults = [fault for fault in faults if not fault.match.hosts]
        previous_toxics = self._toxic_by_fault
        self._toxic_by_fault = {
            fault: previous_toxics[fault] if fault in previous_toxics else self._new_toxic(fault, now)
            for fault in faults
        }
        for fault, toxic in previous_toxics.items():
            if toxic is not None and fault not in self._toxic_by_fault:
                toxic.is_reverted = True
                self._hand_over_state(fault, toxic)
                toxic.on_revert(now)
                toxic.on_close()
                yield toxic
        self.toxics = toxics = [toxic for toxic in self._toxic_by_fault.values() if toxic is not None]
        self._calls.set_faults({toxic: fault for fault, toxic in self._toxic_by_fault.items() if toxic is not None})
        self.closing_toxics = [toxic for toxic in toxics if toxic.may_close]
        self.acts_on_bytes_only = bool(toxics) and all(toxic.acts_on_bytes_only for toxic in toxics)
        in_sample_flags = [
            is_in_sample for fault, is_in_sample in self._in_sample.items() if fault in self._toxic_by_fault
        ]
        self._tracker.is_in_sample = any(in_sample_flags) if in_sample_flags else None

    def close(self) -> None:
        """Detach all toxics because the connection has closed."""
        for toxic in self.toxics:
            toxic.on_close()
        if self._calls.is_active:
            self._calls.on_connection_lost()
        self._calls.set_faults({})
        self._toxic_by_fault = {}
        self.toxics = []
        self.closing_toxics = []
        self.awaits_server_name = False
        self.acts_on_bytes_only = False

    def _hand_over_state(self, fault: TrafficFault, toxic: Toxic) -> None:
        """Pass the state of a detached toxic to the toxic of the fault that replaces `fault`, if there is one.

        A replacement is recognized by having the same nonzero `order`, which is the sort key of a proxy's faults.
        """
        for other_fault, successor in self._toxic_by_fault.items():
            if fault.order and other_fault.order == fault.order and successor is not None:
                successor.take_over_from(toxic)

    def _new_toxic(self, fault: TrafficFault, now: float) -> Toxic | None:
        tracker = self._tracker
        client = ClientInfo(self._client_address, self.is_new, tracker.host or None, self._in_sample, self._calls)
        toxic = fault.attach(client, now)
        if toxic is not None:
            # A connection that is skipped because of an ambiguous HTTP message is counted separately.
            if tracker.non_http_counter and not tracker.unparsed_counter:
                toxic.on_unsupported_traffic(tracker.non_http_counter)
            # Tell the new toxic what is already known: how TLS was handled, or why the connection cannot be parsed.
            tracker.replay_protocol_notes(toxic)
        return toxic
