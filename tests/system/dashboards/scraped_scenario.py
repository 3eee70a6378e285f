"""Run the scenario while a real Prometheus scrapes it, and then evaluate the dashboards' panels."""

import contextlib
import math
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import promql_parser
import pytest

from tests.support.analytics import filling_disks
from tests.support.analytics.objective_peers import add_objective
from tests.support.dashboards.promql import ALL_SELECTED, expand_variables
from tests.support.processes.cluster_driver import Cluster, Shop, Upstream, wait_until
from tests.support.services.prometheus_server import PrometheusServer
from tests.support.services.webhook_receiver import SIGNING_KEY, WebhookReceiver, write_private_file
from tests.system.dashboards.answers import Answer, answer_of
from tests.system.dashboards.scenario import NODES, ScenarioRecord, play, plugins
from tests.system.dashboards.scraping import Prometheus

FASTER = str(Path(__file__).parent / "faster")
"""The folder whose `sitecustomize` makes the analysts run sixty times as fast."""
_FUTURE_STEPS = 300


class ScrapedScenario:
    """The record of the scenario, and the Prometheus that scraped it."""

    def __init__(self, prometheus: Prometheus, record: ScenarioRecord) -> None:
        self.prometheus = prometheus
        self.record = record

    def finish(self) -> None:
        """End the scenario a full step from now, at a time when the last scrape of every peer succeeded.

        On a busy machine, a scrape can exceed its timeout of one second.
        """
        wait_until(self._ended, 60, "all peers are scraped")

    def _ended(self) -> bool:
        self.record.end = self.record.start + math.ceil(time.time() - self.record.start) + 1
        wait_until(lambda: time.time() > self.record.end + 1, 10, "the end has come")
        return bool(self.prometheus.instant(f"sum(up) == {NODES}", self.record.end))

    def expanded(self, text: str) -> str:
        """Return an expression as Grafana would send it, with "All" selected in every variable."""
        length = f"{int(self.record.end - self.record.start)}s"
        return expand_variables(text, {**ALL_SELECTED, "$__rate_interval": "5s", "$__range": length})

    def _forecast(self, panel: dict[str, Any], present: float) -> Answer:
        """Return the data of a panel that has a time range of its own, with `present` in its middle."""
        lookahead = promql_parser.parse_duration(self.expanded(panel["timeShift"]).removeprefix("0m+")).total_seconds()
        (target,) = panel["targets"]
        expression = self.expanded(target["expr"].replace("$__range", f"{2 * lookahead:.0f}s"))
        results = self.prometheus.range(expression, present - lookahead, present + lookahead, lookahead / _FUTURE_STEPS)
        return answer_of([(target["refId"], results)])

    def empty_at(self, panel: dict[str, Any], at: float) -> bool:
        """Return whether a panel had no data up to this time, or in the last five seconds for an instant query."""
        if "timeShift" in panel:
            return not self._forecast(panel, at).values
        query_results = []
        for target in panel["targets"]:
            start = at - 5 if target["instant"] else self.record.start
            query_results.append((target["refId"], self.prometheus.range(self.expanded(target["expr"]), start, at)))
        return not answer_of(query_results).values

    def answer(self, panel: dict[str, Any]) -> Answer:
        """Return a panel's data over the whole scenario.

        Bars and tables are evaluated only at its end, unless their series end with the task.
        """
        if "timeShift" in panel:
            return self._forecast(panel, self.record.end - 1)
        query_results = []
        for target in panel["targets"]:
            expression = self.expanded(target["expr"])
            ends_with_task = "raftchaos_orchestration_" in expression
            if panel["type"] != "stat" and target["instant"] and not ends_with_task:
                results = self.prometheus.instant(expression, self.record.end)
            else:
                results = self.prometheus.range(expression, self.record.start, self.record.end)
            assert results, f"empty: {expression}"
            query_results.append((target["refId"], results))
        return answer_of(query_results)


def has_analyzed_objective(prometheus: Prometheus) -> bool:
    """Return whether the objective has been ok for some scrapes."""
    is_ok = 'raftchaos_objective_status{status="ok"}'
    return bool(prometheus.instant(f"{is_ok} and {is_ok} offset 5s", time.time()))


def has_seen_all(prometheus: Prometheus) -> bool:
    """Return whether Prometheus has seen the killed peer return, forecasts come due, and an expected anomaly."""
    now = time.time()
    back = prometheus.instant("min(raftchaos_raft_quorum_margin) == 1 and sum(raftchaos_ready) == 3", now)
    due = prometheus.instant("raftchaos_forecast_coverage_ratio >= 0", now)
    explained = prometheus.instant("sum(raftchaos_anomalies_total{expected='true'}) > 0", now)
    return all((back, due, explained, has_analyzed_objective(prometheus)))


@contextlib.contextmanager
def scraped_scenario(folder: Path) -> Iterator[tuple[Cluster, ScrapedScenario]]:
    """Run the scenario on three peers with a shop, scraped every second. They keep running until the block ends."""
    monkeypatch = pytest.MonkeyPatch()
    monkeypatch.setenv("PYTHONPATH", FASTER, prepend=os.pathsep)
    cluster = Cluster(folder)
    upstream = Upstream()
    hook = WebhookReceiver()
    statuses = iter((500,))
    hook.before = lambda: next(statuses, 200)
    receiver = {
        "name": "pager",
        "type": "webhook",
        "url": hook.url,
        "secret-file": write_private_file(folder / "key", SIGNING_KEY),
    }
    cluster.config = {"plugins": str(plugins(folder / "plugins")), "notifiers": [receiver]}
    shop = Shop(cluster, upstream)
    prometheus = None
    disks = PrometheusServer(folder, filling_disks.disk_series())
    try:
        disks.start()
        shop.start(NODES)
        start = time.time()
        prometheus = Prometheus(folder / "prometheus", cluster)
        added = add_objective(
            cluster.leader(), "disks", disks.url, filling_disks.QUERY, f"--below={filling_disks.LIMIT}"
        )
        assert added.returncode == 0, added.stderr
        wait_until(lambda: has_analyzed_objective(prometheus), 240, "the objective is analyzed", 1)
        scraped = ScrapedScenario(prometheus, play(cluster, shop, start))
        wait_until(lambda: has_seen_all(prometheus), 120, "the forecasts came due, and all is seen to be well again", 1)
        scraped.finish()
        yield cluster, scraped
    finally:
        monkeypatch.undo()
        shop.close()
        cluster.end()
        upstream.close()
        hook.close()
        disks.stop()
        if prometheus is not None:
            prometheus.close()
