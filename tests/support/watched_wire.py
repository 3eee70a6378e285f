"""Made-up connections of a watched service, whose segments go straight to a counter."""

from ipaddress import ip_address

from raftchaos.probes.service.ipc import ReportRequest, TrafficReport
from raftchaos.probes.service.packets import ACK, PSH, SYN
from raftchaos.probes.service.traffic import TrafficCounter

SHOP = ip_address("10.0.0.1").packed
CACHE = ip_address("10.0.0.2").packed
BROWSER = ip_address("10.0.0.3").packed
SETTINGS = ReportRequest(frozenset({80}), frozenset({(CACHE, 6379)}))


class Wire:
    """A counter with a clock."""

    def __init__(self) -> None:
        self.now = 0.0
        self.copied_bytes = 65_535
        self.counter = TrafficCounter(SETTINGS, self.now)

    def report(self, settings: ReportRequest = SETTINGS) -> TrafficReport:
        return self.counter.report(settings, self.now)

    def older_client(self, port: int = 50_000) -> Connection:
        return Connection(self, (SHOP, 80, BROWSER, port))

    def client(self, port: int = 50_000) -> Connection:
        connection = self.older_client(port)
        connection.receive(flags=SYN)
        connection.send(flags=SYN | ACK)
        return connection

    def older_call(self, address: bytes = CACHE) -> Connection:
        return Connection(self, (SHOP, 40_000, address, 6379))


class Connection:
    """A connection whose sequence numbers are about to wrap around."""

    def __init__(self, wire: Wire, key: tuple[bytes, int, bytes, int]) -> None:
        self._wire = wire
        self._key = key
        self.sequences = dict.fromkeys((True, False), 2**32 - 5)

    def send(self, data: bytes = b"", flags: int = PSH | ACK) -> None:
        self._transmit(True, data, flags)

    def receive(self, data: bytes = b"", flags: int = PSH | ACK) -> None:
        self._transmit(False, data, flags)

    def _transmit(self, is_sent: bool, data: bytes, flags: int) -> None:
        segment = (
            self._key,
            is_sent,
            flags,
            self.sequences[is_sent] % 2**32,
            len(data),
            data[: self._wire.copied_bytes],
        )
        self._wire.counter.add([segment], self._wire.now)
        self.sequences[is_sent] += len(data) + bool(flags & SYN)
