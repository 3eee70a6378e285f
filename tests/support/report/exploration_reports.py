"""Sample reports of explorations, built from real documents."""

from __future__ import annotations

from itertools import combinations

from msgspec.structs import replace

from raftchaos.model.api.report import TaskReport
from raftchaos.model.explore.findings import (
    ArmResult,
    FaultSetResult,
    FaultSetState,
    Findings,
    HeaderPropagation,
    LoadAmplification,
    ProxyReach,
    UndecidedReason,
    WeakSpot,
)
from raftchaos.model.loader import load_documents, resolve
from raftchaos.model.redaction import redact_experiment
from raftchaos.report.weak_spots import summarize_search
from tests.support.report import experiment_reports

EXPLORATION_DOCUMENT = """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: weak-spots}
spec:
  load: [{name: shoppers, url: "http://127.0.0.1:9000/checkout", requestsPerSecond: 40}]
  steadyState:
    - {name: served, type: traffic, parameters: {proxy: shop}, expect: {latency: {belowMs: 1000}}}
  explore:
    entry: shop
    proxies: [prices, catalogue, stock, mail, redis]
    everybody: [redis]
    known: [[mail.slow]]
"""
PRICES_DOWN, PRICES_SLOW, CATALOGUE_DOWN, CATALOGUE_SLOW, STOCK_DOWN, STOCK_SLOW, MAIL_DOWN, _, REDIS_DOWN = range(9)


def weak_spot(*faults: int, late: bool = False) -> WeakSpot:
    """Return a weak spot that was confirmed with 19 requests in each arm."""
    subset_arms = [ArmResult(subset, 19, 0, 0, 700.0) for subset in combinations(faults, len(faults) - 1)]
    return WeakSpot(faults, ("GET /checkout",), (ArmResult(faults, 19, 18, 18 * late, 1400.0), *subset_arms), 20.0)


FINDINGS = Findings(
    seconds=660.0,
    requests=330_000,
    participants=16_500,
    failed=143,
    weak_spots=(
        weak_spot(STOCK_DOWN),
        weak_spot(PRICES_DOWN, CATALOGUE_DOWN),
        weak_spot(PRICES_SLOW, CATALOGUE_SLOW, late=True),
        weak_spot(PRICES_DOWN, STOCK_SLOW, REDIS_DOWN),
    ),
    cells=(
        FaultSetResult((PRICES_DOWN,), FaultSetState.HELD, 150, 0),
        FaultSetResult((PRICES_DOWN, STOCK_SLOW), FaultSetState.HELD, 150, 1),
        FaultSetResult((PRICES_SLOW, STOCK_SLOW), FaultSetState.UNDECIDED, 31, 0, UndecidedReason.RARE),
        FaultSetResult((CATALOGUE_DOWN, STOCK_SLOW), FaultSetState.UNDECIDED, 500, 0, UndecidedReason.ERROR_TEXT),
        FaultSetResult((CATALOGUE_SLOW, STOCK_SLOW), FaultSetState.SUSPECTED, 12, 4),
        FaultSetResult((PRICES_DOWN, CATALOGUE_SLOW), FaultSetState.NEVER_TOGETHER, 0, 0),
        FaultSetResult((MAIL_DOWN,), FaultSetState.UNDECIDED, 0, 0, UndecidedReason.RARE),
    ),
    reach=(
        *(ProxyReach(proxy, HeaderPropagation.ARRIVES, 900, 45) for proxy in ("prices", "catalogue", "stock")),
        ProxyReach("mail", HeaderPropagation.DROPPED, 900, 0),
        ProxyReach("redis", HeaderPropagation.NOT_HTTP, 0, 0),
    ),
    strains=(LoadAmplification(STOCK_DOWN, 2.0, 18.0, 1.0), LoadAmplification(STOCK_SLOW, 1.0, 1.0, 14.2)),
    remaining_seconds=170.0,
)


def exploration_report(findings: Findings = FINDINGS, document: str = EXPLORATION_DOCUMENT) -> TaskReport:
    """Return the report of the exploration in a document, with the given findings."""
    (experiment,) = resolve(load_documents(document, "search.yaml"))
    report = experiment_reports.failed_report()
    task = replace(report.task, exploration=experiment.explore, findings=findings)
    return replace(report, task=task, experiment=redact_experiment(experiment), search=summarize_search(task))
