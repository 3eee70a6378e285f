"""Reports of experiments on a shop, put together from the records of three nodes as a peer does it."""

from __future__ import annotations

import random
from collections.abc import Iterable
from functools import cache

import msgspec
from msgspec.structs import replace

from raftchaos.api.reports import put_together
from raftchaos.core import history, reasons
from raftchaos.core.judging.readings import (
    ProbeSource,
    Reading,
    Sent,
)
from raftchaos.core.judging.verdict import conclude
from raftchaos.core.measures.histogram import LogHistogram
from raftchaos.core.progress import Progress
from raftchaos.core.service_records import Gathered
from raftchaos.core.task_records import AskedFor, Second, TaskRecord, record
from raftchaos.model.api.analytics import Anomaly, AnomalyType
from raftchaos.model.api.report import TaskReport
from raftchaos.model.judged import Asserted, BrokeIn, Judged
from raftchaos.model.probe_failures import UnexpectedStatus
from raftchaos.model.reasons.assertions import GoodAnswerShare
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.reasons.observations import FailedRequests, ProbeCouldNotRun, TooManyErrors, WrongAnswers
from raftchaos.model.reasons.steady_state import ClientRequestCount
from raftchaos.model.resolved import (
    Claim,
    ResolvedFault,
    ResolvedOrchestration,
    ResolvedProbe,
    ResolvedStep,
    SafetyLimits,
    TargetRule,
)
from raftchaos.model.runs import Run, RunId, RunStatus
from raftchaos.model.statuses import CoordinationMode, ReasonCategory, TaskStatus
from raftchaos.model.tasks import Task
from raftchaos.records.record import pack
from tests.support.probe_results import RESOLVER_DOWN, STATUS_503

START_MS = 1_789_000_000_000
"""When the first fault began."""
FAULTS = (
    ResolvedFault("latency", {"proxy": ["payments"], "latencyMs": 300.0, "jitterMs": 50.0}),
    ResolvedFault("http_error", {"proxy": ["payments"], "statusCode": 503, "probability": 0.3}),
)
STEADY = (
    ResolvedProbe("few requests fail", "traffic", {}, {"errorShareBelow": 0.01}),
    ResolvedProbe("checkout answers", "http", {"url": "http://127.0.0.1:8080/"}, {"status": [200], "belowMs": 800.0}),
)


@cache
def passed(name: str = "checkout-bears-slow-payments") -> TaskReport:
    """The shop bore both faults."""
    return _report(name)


def passed_with(probe: ResolvedProbe) -> TaskReport:
    """The same with this probe alone."""
    return _report("other", probes=(probe,))


@cache
def failed(name: str = "checkout-bears-failing-payments") -> TaskReport:
    """Requests failed in the second step, so the task was aborted; one node is lost."""
    return _report(name, broke=True)


def asserted(**held: bool | None) -> TaskReport:
    """The steady state held, but not each of these assertions; node-2 found an anomaly."""
    outcomes = tuple(
        Asserted(name, Claim.HOLDS, GoodAnswerShare(name, 60, 0.5, 0.9), result) for name, result in held.items()
    )
    metric, at = 'error_ratio{endpoint="GET /cart"}', START_MS / 1000
    anomaly = Anomaly("id", AnomalyType.HIGH_ERROR_RATE, metric, at, at, 0.5, expected=False, nodes=("node-2",))
    return replace(_report("asserted", judged=Judged(assertions=outcomes)), anomalies=(anomaly,))


def observed() -> TaskReport:
    """Nobody asked for a steady state."""
    return _report("what-clients-see", probes=())


def unasked() -> TaskReport:
    """Nobody can tell whether the service was well."""
    return _report("no-answer", judged=Judged(unknown=ProbeCouldNotRun("checkout answers", "node-3", 1)))


def forgotten() -> TaskReport:
    """No node has a record any more."""
    ended, summary = _ended(task("long-ago"), 30, Judged())
    return put_together("node-1", None, Gathered({"node-2": b""}, {}), summary, ended)


def not_begun() -> TaskReport:
    """The service was not well before the first fault."""
    errors = TooManyErrors(WrongAnswers("checkout answers", 3, 3, STATUS_503), 0.05)
    explanation = Explanation.of(ReasonCategory.NOT_WELL, errors)
    done = replace(task("not-well"), started_ms=0, final=TaskStatus.ABORTED, explanation=explanation)
    ended, summary = _ended(done, 30, Judged())
    own = _node("node-1", AskedFor(done, ()), ended, broke=False)
    return put_together("node-1", own, Gathered({}, {}), summary, ended)


def task(name: str, probes: tuple[ResolvedProbe, ...] = STEADY) -> Task:
    """An experiment with two steps of half a minute on two nodes."""
    wanted = ResolvedOrchestration(
        name=name,
        mode=CoordinationMode.PARALLEL,
        targets=TargetRule(names=("node-1", "node-2")),
        steps=(
            ResolvedStep("slow payments", "latency", FAULTS[:1], 30.0),
            ResolvedStep("failing payments", "http_error", FAULTS[1:], 30.0),
        ),
        limits=SafetyLimits(),
        deadline_seconds=600.0,
        seed=17,
        description="Do customers get through the checkout when the payment service is slow, or fails?",
        steady_state=probes,
    )
    return Task(
        id=f"{name}-1a2b3c4d",
        orchestration=wanted,
        targets=("node-1", "node-2"),
        max_nodes=2,
        submitted_ms=START_MS - 4000,
        deadline_ms=START_MS + 600_000,
        status=TaskStatus.RECOVERING,
        started_ms=START_MS,
    )


def _runs(done: Task, cut: int) -> tuple[Run, ...]:
    if not done.started_ms:
        return ()
    return tuple(_run(done.id, step, node, cut) for step in (0, 1) for node in done.targets)


def _ended(done: Task, cut: int, judged: Judged) -> tuple[int, history.FinishedTask]:
    """When a task ended, and its summary."""
    ended_ms, progress = START_MS + (44 + cut) * 1000, Progress(done, list(_runs(done, cut)))
    return ended_ms, history.load(history.summarize(progress, conclude(progress, judged), judged, ended_ms))


def _report(
    name: str,
    *,
    broke: bool = False,
    probes: tuple[ResolvedProbe, ...] = STEADY,
    judged: Judged = Judged(recovered_ms=1400, clients=ClientRequestCount(6000, 0)),  # noqa: B008 - it never changes
) -> TaskReport:
    done, cut = task(name, probes), 12 if broke else 30
    if broke:
        errors = TooManyErrors(FailedRequests("few requests fail", 1200, 144), 0.01)
        done = replace(done, final=TaskStatus.ABORTED, explanation=Explanation.of(ReasonCategory.STEADY_STATE, errors))
        judged = replace(judged, clients=ClientRequestCount(4200, 126), broke_in=BrokeIn(1, START_MS + 34_700, 700))
    ended_ms, summary = _ended(done, cut, judged)
    asked = AskedFor(done, _runs(done, cut))
    nodes = {node: _node(node, asked, ended_ms, broke) for node in ("node-1", "node-2", "node-3")}
    lost = {"node-2": "it did not answer within 8 s"} if broke else {}
    answers = {node: pack(one) for node, one in nodes.items() if node != "node-1" and node not in lost}
    return put_together("node-1", nodes["node-1"], Gathered(answers, lost), summary, ended_ms)


def _run(task: str, step: int, node: str, cut: int) -> Run:
    """The second step lasts `cut` seconds; with less than 30 the steady state broke."""
    broke = step == 1 and cut < 30
    begin = START_MS + step * 30_000
    touched = 1500 if step == 0 else 180
    return Run(
        RunId(task, 1, step, node, 1),
        RunStatus.INTERRUPTED if broke else RunStatus.SUCCEEDED,
        node,
        1,
        (f"proxy:payments@{node}",),
        begin,
        0,
        begin,
        begin + 20,
        begin + (cut if step else 30) * 1000,
        30.0,
        reasons.STEADY_STATE if broke else "",
        ({"touched": touched, "requests": 1500},),
    )


def _node(node: str, asked: AskedFor, ended_ms: int, broke: bool) -> TaskRecord:
    chance = random.Random(node)
    seconds = range(START_MS - 60_000, ended_ms, 1000)
    traffic = [_second(chance, at, broke) for at in seconds if node != "node-3"]
    readings = [
        Sent(asked.task.id, ProbeSource(0), Reading(one.at_ms + 2000, ((one.requests, one.failed),)))
        for one in traffic
        if asked.task.orchestration.steady_state
    ]
    if node == "node-3" and asked.task.orchestration.steady_state:
        readings += [Sent(asked.task.id, ProbeSource(1), one) for one in _answers(seconds, broke)]
    return record(node, "0.2.0", asked, ended_ms, readings, traffic)


def _second(chance: random.Random, at_ms: int, broke: bool) -> Second:
    since = (at_ms - START_MS) / 1000
    slow, failing = 0 <= since < 30, broke and 30 <= since < 42
    latencies = LogHistogram()
    requests = round(chance.gauss(50, 4))
    failed = sum(chance.random() < 0.12 for _ in range(requests)) if failing else 0
    for _ in range(requests):
        latencies.add(chance.lognormvariate(3.2, 0.35) + (chance.uniform(250, 350) if slow else 0))
    return Second(at_ms, requests, failed, msgspec.msgpack.encode(latencies.packed()))


def _answers(seconds: Iterable[int], broke: bool) -> Iterable[Reading]:
    for at_ms in seconds:
        since = (at_ms - START_MS) / 1000
        if since < -4:
            continue
        if broke and since in (35, 36):
            yield Reading(at_ms, ((1, 1),), UnexpectedStatus(502, ("200",)))
        elif since == 50:
            yield Reading(at_ms, ((0, 0),), RESOLVER_DOWN)
        else:
            yield Reading(at_ms, ((1, 0),))
