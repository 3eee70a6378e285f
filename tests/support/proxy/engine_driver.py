"""Drives a proxy engine without sockets, in simulated time."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from raftchaos.common.schema.validator import parse_model_or_raise
from raftchaos.measurements.traffic_bucket import TrafficBucket
from raftchaos.proxy.catalog import proxy_fault_type
from raftchaos.proxy.commands import (
    DOWNSTREAM,
    UPSTREAM,
    Close,
    Command,
    Connect,
    Pause,
    Reset,
    Resume,
    Send,
    Shutdown,
    Wake,
)
from raftchaos.proxy.engine.engine import Engine
from raftchaos.proxy.faults import FAULTS
from raftchaos.proxy.measurement.counters import ProxyCounters
from raftchaos.proxy.runtime.aggregator import TrafficAggregator
from raftchaos.proxy.runtime.fast_path import ExchangeBatch, FastPath
from raftchaos.proxy.toxics.delay_queue import NEVER, BufferBudget
from raftchaos.proxy.toxics.toxic import TrafficFault

OPAQUE_DATA = b"\x00" + bytes(range(1, 256)) * 40
"""Bytes that match no known protocol."""


def complete_parameters(kind: str, given: Mapping[str, object]) -> dict[str, object]:
    """Return all parameters of a fault, with `given` merged over the minimal example in the catalog."""
    minimal_parameters = {
        name: value for name, value in proxy_fault_type(kind).example.items() if name != "probability"
    }
    model = proxy_fault_type(kind).parameters
    return parse_model_or_raise(model, model.merge(minimal_parameters, given)).to_document()


def fault(kind: str, seed: int = 1, **parameters: object) -> TrafficFault:
    """Return a fault with the given parameters merged over its minimal example."""
    return FAULTS[kind].from_parameters(complete_parameters(kind, parameters), seed)


def dropping_blackhole(**parameters: object) -> TrafficFault:
    """Return a `blackhole` fault that drops data and then closes, as toxiproxy's clients expect."""
    return FAULTS["blackhole"].from_parameters({"afterwards": "close", "data": "dropped", **parameters}, 1)


@dataclass
class EngineDriver:
    """A proxied connection. `sent[UPSTREAM]` is what the server received, and `sent[DOWNSTREAM]` the client."""

    faults: Sequence[TrafficFault] = ()
    now: float = 1000.0
    folding: TrafficAggregator = field(default_factory=TrafficAggregator)
    sent: list[bytes] = field(default_factory=lambda: [b"", b""])
    times: list[tuple[float, int, bytes]] = field(default_factory=list)
    shut: list[bool] = field(default_factory=lambda: [False, False])
    paused: list[bool] = field(default_factory=lambda: [False, False])
    over: type[Command] | None = None
    wake_at: float | None = None
    reminder: tuple[float, Callable[[float], None]] | None = None
    address: str = "192.0.2.1"

    def __post_init__(self) -> None:
        self.stats = ProxyCounters(self.folding.counters_for("p"))
        self.budget = BufferBudget()
        self._engine = Engine(self.stats, self.budget)
        self.passing = FastPath(self, self._engine, self.stats, ExchangeBatch())
        self.execute(self._engine.on_open(self.faults, self.now, self.address))
        self.passing.refresh()

    @property
    def engine(self) -> Engine:
        """The engine, after it has caught up with the fast path. It will see the next data."""
        self.passing.catch_up()
        return self._engine

    def execute(self, commands: Iterable[Command]) -> None:
        for command in commands:
            assert self.over is None, "a command after the end"
            match command:
                case Send(direction, data):
                    assert data
                    assert not self.shut[direction], "data after the end of its direction"
                    self.sent[direction] += data
                    self.stats.unsent_bytes[direction] -= len(data)
                    self.times.append((self.now, direction, data))
                case Shutdown(direction):
                    assert not self.shut[direction]
                    self.shut[direction] = True
                case Pause(direction):
                    self.paused[direction] = True
                case Resume(direction):
                    self.paused[direction] = False
                case Wake(at):
                    self.wake_at = at if self.wake_at is None else min(self.wake_at, at)
                case Close() | Reset():
                    self.over = type(command)
                case Connect():
                    pass

    def send(self, direction: int, data: bytes) -> None:
        self.stats.unsent_bytes[direction] += len(data)
        self.execute([Send(direction, data)])

    def set_timer(self, at: float, wake: Callable[[float], None]) -> None:
        self.reminder = at, wake

    def abort(self) -> None:
        raise AssertionError("the fast path aborted the connection")

    def data(self, direction: int, data: bytes) -> None:
        """Process received data as `SocketEndpoint.data_received` and `ProxyConnection.on_data` do."""
        if (self.passing.try_response if direction else self.passing.try_request)(data, self.now):
            self.sent[direction] += data
            return
        delay_path = self.passing.delay_path
        if not self._engine.is_passive and (delay_path.try_response if direction else delay_path.try_request)(
            data, self.now
        ):
            return
        self.follow(direction, data)

    def follow(self, direction: int, data: bytes) -> None:
        """Process data that takes no fast path."""
        self.passing.catch_up()
        self.stats.bytes_down += len(data) * direction
        self.stats.bytes_up += len(data) * (1 - direction)
        if self._engine.is_passive and self._engine.track(direction, data, self.now):
            self.sent[direction] += data
            self.passing.refresh()
        else:
            self.stats.unsent_bytes[direction] += len(data)
            self.execute(self._engine.on_data(direction, data, self.now))

    def cell(self) -> TrafficBucket:
        """Close the current second, and return its traffic bucket as another process would decode it."""
        waiting = self.engine.poll_unanswered(self.now)
        waiting_connections = [waiting] if waiting else []
        self.passing.refresh()
        return TrafficBucket.decode(self.folding.close_second(1_700_000_000, {}, {"p": waiting_connections}).encode())

    def catch_up(self) -> None:
        """Update the counters with the data that took the fast path."""
        self.passing.catch_up()
        self.passing.refresh()

    def client(self, data: bytes) -> None:
        self.data(UPSTREAM, data)

    def service(self, data: bytes) -> None:
        self.data(DOWNSTREAM, data)

    def eof(self, direction: int) -> None:
        self.passing.catch_up()
        self.execute(self._engine.on_eof(direction, self.now))

    def set_faults(self, *faults: TrafficFault) -> None:
        self.passing.catch_up()
        self.execute(self._engine.set_faults(faults, self.now))
        self.passing.refresh()

    def advance(self, seconds: float) -> None:
        """Advance time, and wake the engine at the times that it requested."""
        end = self.now + seconds
        while self.over is None:
            wake_at = NEVER if self.wake_at is None else self.wake_at
            if self.reminder is not None and self.reminder[0] <= min(wake_at, end):
                at, wake = self.reminder
                self.reminder = None
                self.now = max(self.now, at)
                wake(self.now)
            elif wake_at <= end:
                self.now = max(self.now, wake_at)
                self.wake_at = None
                self.execute(self.engine.on_wake(self.now))
            else:
                break
        self.now = end
