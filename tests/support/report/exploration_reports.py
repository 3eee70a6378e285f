"""Sample reports of explorations, built from real documents."""

from __future__ import annotations

from itertools import combinations

from msgspec.structs import replace

from raftchaos.model.api.report import TaskReport
from raftchaos.model.for_people import experiment_for_people
from raftchaos.model.loading import load_documents, resolve
from raftchaos.model.weak_spots import Arm, Cell, Doubt, Findings, Passing, Reach, State, Strain, WeakSpot
from raftchaos.report.weak_spots import summary_of
from tests.support.report import experiment_reports

SEARCH = """\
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


def spot(*faults: int, late: bool = False) -> WeakSpot:
    """Return a weak spot that was confirmed with 19 requests in each arm."""
    subset_arms = [Arm(subset, 19, 0, 0, 700.0) for subset in combinations(faults, len(faults) - 1)]
    return WeakSpot(faults, ("GET /checkout",), (Arm(faults, 19, 18, 18 * late, 1400.0), *subset_arms), 20.0)


FINDINGS = Findings(
    seconds=660.0,
    requests=330_000,
    participants=16_500,
    failed=143,
    weak_spots=(
        spot(STOCK_DOWN),
        spot(PRICES_DOWN, CATALOGUE_DOWN),
        spot(PRICES_SLOW, CATALOGUE_SLOW, late=True),
        spot(PRICES_DOWN, STOCK_SLOW, REDIS_DOWN),
    ),
    cells=(
        Cell((PRICES_DOWN,), State.HELD, 150, 0),
        Cell((PRICES_DOWN, STOCK_SLOW), State.HELD, 150, 1),
        Cell((PRICES_SLOW, STOCK_SLOW), State.UNDECIDED, 31, 0, Doubt.RARE),
        Cell((CATALOGUE_DOWN, STOCK_SLOW), State.UNDECIDED, 500, 0, Doubt.ERROR_TEXT),
        Cell((CATALOGUE_SLOW, STOCK_SLOW), State.SUSPECTED, 12, 4),
        Cell((PRICES_DOWN, CATALOGUE_SLOW), State.NEVER_TOGETHER, 0, 0),
        Cell((MAIL_DOWN,), State.UNDECIDED, 0, 0, Doubt.RARE),
    ),
    reach=(
        *(Reach(proxy, Passing.ARRIVES, 900, 45) for proxy in ("prices", "catalogue", "stock")),
        Reach("mail", Passing.DROPPED, 900, 0),
        Reach("redis", Passing.NOT_HTTP, 0, 0),
    ),
    strains=(Strain(STOCK_DOWN, 2.0, 18.0, 1.0), Strain(STOCK_SLOW, 1.0, 1.0, 14.2)),
    remaining_seconds=170.0,
)


def searched(findings: Findings = FINDINGS, document: str = SEARCH) -> TaskReport:
    """Return the report of the exploration in a document, with the given findings."""
    (experiment,) = resolve(load_documents(document, "search.yaml"))
    report = experiment_reports.failed()
    task = replace(report.task, exploration=experiment.explore, findings=findings)
    return replace(report, task=task, experiment=experiment_for_people(experiment), search=summary_of(task))
