"""Chooses the reader for a client's connection by its bytes. The connection may be older than the observation."""

from raftchaos.probes.service.frames import begins_with_frames
from raftchaos.probes.service.http1 import REQUEST_LINE, Http1Reader
from raftchaos.probes.service.http2 import Http2Reader
from raftchaos.probes.service.reader import Reader, ServedPort
from raftchaos.probes.service.turns import TurnReader


class UnknownProtocolReader(TurnReader):
    """Counts turns until a segment shows a protocol. The first ones may be from the middle of a message."""

    __slots__ = ()

    def on_data(self, is_sent: bool, new_bytes: int, size: int, data: bytes, now: float) -> Reader:
        reader = None if self.is_tls else _recognize(self._port, is_sent, size, data)
        if reader is None:
            return super().on_data(is_sent, new_bytes, size, data, now)
        self.forget()
        return reader.on_data(is_sent, new_bytes, size, data, now)


def _recognize(port: ServedPort, is_sent: bool, size: int, data: bytes) -> Reader | None:
    if not is_sent and REQUEST_LINE.match(data):
        return Http1Reader(port)
    if size and begins_with_frames(size, data):
        if port.quota.connections > 0:
            return Http2Reader(port)
        port.has_missed_requests = True
    return None
