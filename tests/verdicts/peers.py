"""A peer as its own observer sees it, with the probes that it asks and the loads that it sends."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from raftchaos.agent.proxy_manager import ProxyUsageTracker
from raftchaos.agent.sample_reporter import SampleReporter
from raftchaos.core.evaluation.samples import SampleAck, SampleBatch
from raftchaos.core.fsm.commands import UpdateProxies
from raftchaos.core.ports.analyst_report import AnalystReport
from raftchaos.core.stats.health import HealthReading
from raftchaos.core.stats.histogram import LogHistogram
from raftchaos.core.stats.traffic_bucket import LOAD as OF_LOAD
from raftchaos.core.stats.traffic_bucket import PendingRequests, RequestTotals, TrafficBucket, endpoint_of_load
from raftchaos.model.state.resolved import ResolvedLoad, ResolvedProbe
from tests.support.probe_results import FAILURE_BY_OUTCOME
from tests.verdicts.services import FINE, Answer, Caller, Calls, Life, Service
from tests.verdicts.situations import LOAD

if TYPE_CHECKING:
    from tests.verdicts.play import Cluster

_CALM = HealthReading()
_NOTHING = AnalystReport()


class Peer:
    """Made for one start of a peer."""

    def __init__(self, cluster: Cluster, name: str, incarnation: int) -> None:
        self._cluster = cluster
        self.name = name
        self.incarnation = incarnation
        self._now = cluster.now_ms
        self.clock = SimpleNamespace(wall=lambda: self._now / 1000, boot=lambda: self._now / 1000)
        self.log = SimpleNamespace(on_applied=self._on_applied, on_change=lambda _: None, status=self._status)
        self.bus = SimpleNamespace(register=self._register, send=self._send)
        self.called = ProxyUsageTracker(self._tell_called)
        self.look: Callable[[], None]
        """To be called after each command."""
        self._asked: dict[str, tuple[ResolvedProbe, Calls]] = {}
        self._loads: dict[str, tuple[Calls, list[Answer]]] = {}
        self._acknowledged: SampleAck | None = None
        me: Any = self
        self._observer = SampleReporter(
            me,
            set_probes=self._ask,
            set_loads=self._load,
            latest_health=lambda: _CALM,
            latest_analysis=lambda: _NOTHING,
        )

    @property
    def state(self) -> Any:
        """What is replicated."""
        return self._cluster.state

    def _on_applied(self, look: Callable[[], None]) -> None:
        self.look = look

    def _status(self) -> Any:
        return SimpleNamespace(leader=self._cluster.leader or None, term=self._cluster.term)

    def _register(self, _kind: object, heard: Callable[[str, SampleAck], None]) -> None:
        self._heard = heard

    def _send(self, _leader: str, message: SampleBatch) -> bool:
        cluster = self._cluster
        cluster.services.on_samples(cluster.now_ms, cluster.state, self.name, message.samples)
        self._acknowledged = SampleAck(
            cluster.term, self.incarnation, message.first_sequence_number + len(message.samples) - 1
        )
        return True

    def tell(self) -> None:
        """The leader hears what is new."""
        self._acknowledged = None
        self._observer._send()
        if self._acknowledged:
            self._heard(self._cluster.leader, self._acknowledged)

    def _tell_called(self) -> None:
        proxies = list(self.state.nodes[self.name].proxies)
        self._cluster.must(UpdateProxies(self.name, self.incarnation, proxies, self.called.names))

    # ---- what it asks

    def _ask(self, probes: Mapping[str, ResolvedProbe]) -> None:
        self._asked = {key: self._asked.get(key) or (probe, self._question(probe)) for key, probe in probes.items()}

    def _question(self, probe: ResolvedProbe) -> Calls:
        caller = Caller(int(1000 * probe.timeout_seconds), int(1000 * probe.interval_seconds), waits=True)
        life = self._cluster.life if probe.type == "http" else Life(Service())  # that of the monitoring
        return Calls(life, [caller], self._cluster.now_ms + 137, self._cluster.chance)

    def _load(self, loads: Mapping[str, ResolvedLoad]) -> None:
        self._loads = {key: self._loads.get(key) or (self._users(load), []) for key, load in loads.items()}

    def _users(self, load: ResolvedLoad) -> Calls:
        caller = Caller(int(1000 * load.parameters.timeout_seconds), int(1000 / load.parameters.requests_per_second))
        return Calls(self._cluster.life, [caller], self._cluster.now_ms + 71, self._cluster.chance)

    def live(self, now: int) -> None:
        """The moment that ends now."""
        answers = self._cluster.truth.answers
        for key, (probe, calls) in list(self._asked.items()):
            for answer in calls.live(now):
                self._now, found = answer.end, self._found(probe, answer)
                if found != "unknown":
                    status = 200 * (found == "ok")
                    answers[int(key.rpartition("/")[2])].append(answer._replace(status=status, by=self.name))
                self._observer.on_probe_result(key, FAILURE_BY_OUTCOME[found], answer.end - answer.begin)
        self._now = now
        for calls, ended in self._loads.values():
            new = calls.live(now)
            ended += new
            answers[LOAD] += [one._replace(by=self.name) for one in new]

    def _found(self, probe: ResolvedProbe, answer: Answer) -> str:
        if probe.type == "http":
            fast = answer.end - answer.begin < probe.expect.get("belowMs", 1e9)
            return "ok" if answer.status == 200 and fast else "bad"
        if self._cluster.blind(answer.begin):
            return "unknown"
        return "ok" if self._cluster.life.state == FINE else "bad"

    def second(self, cell: TrafficBucket) -> None:
        """A second of its proxies' traffic ends, and one of its loads."""
        self._observer.on_bucket(cell.encode())
        self.called.on_bucket(cell.encode())
        for key, (calls, ended) in list(self._loads.items()):
            seen = totals(ended, calls, self._now)
            endpoint = endpoint_of_load("users")
            ended.clear()
            counts = {"type": {OF_LOAD: seen[:2]}, "endpoint": {endpoint: seen[:2]}}
            sent = TrafficBucket(cell.at, counts=counts, latencies={endpoint: seen.latencies}, waiting=seen.waiting)
            self._observer.on_load_bucket(key, sent.encode())


def totals(ended: list[Answer], calls: Calls, now: int) -> RequestTotals:
    """What a second of requests looks like to whoever counts them."""
    latencies = LogHistogram()
    for answer in ended:
        if answer.status:
            latencies.add(answer.end - answer.begin)
    return RequestTotals(
        len(ended),
        sum(answer.status != 200 for answer in ended),
        latencies,
        PendingRequests.from_ages(calls.waiting(now)),
    )
