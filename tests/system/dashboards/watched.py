"""The story while a real Prometheus watches it, and what that answers to a dashboard's panels afterwards."""

from __future__ import annotations

import contextlib
import math
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.processes.cluster_driver import Cluster, Shop, Upstream, wait_until
from tests.support.services.webhook_receiver import SIGNING_KEY, WebhookReceiver, write_private_file
from tests.system.dashboards.answers import Answer, answer_of
from tests.system.dashboards.scenario import NODES, ScenarioRecord, play, plugins
from tests.system.dashboards.scraping import Prometheus

FASTER = str(Path(__file__).parent / "faster")
"""The analysts of this story live sixty times as fast: its minute is their hour."""


class Seen:
    """The story, and the Prometheus that has watched it."""

    def __init__(self, prometheus: Prometheus, story: ScenarioRecord) -> None:
        self.prometheus, self.story = prometheus, story

    def look(self) -> None:
        """Let the story end now, a whole step after what was waited for, and when the last scrape of each peer had an
        answer: on a busy machine one takes longer than the second that it has."""
        wait_until(self._ended, 60, "all peers are scraped")

    def _ended(self) -> bool:
        self.story.end = self.story.start + math.ceil(time.time() - self.story.start) + 1
        wait_until(lambda: time.time() > self.story.end + 1, 10, "the end has come")
        return bool(self.prometheus.instant(f"sum(up) == {NODES}", self.story.end))

    def expanded(self, text: str) -> str:
        """An expression as Grafana would send it, with all chosen in every variable."""
        length = f"{int(self.story.end - self.story.start)}s"
        values = {"$__rate_interval": "5s", "$__range": length, "$datasource": "", "$job": ".+", "$instance": ".+"}
        for name, value in {**values, "$node": ".+", "$task": ".+"}.items():
            text = text.replace(name, value)
        return text

    def empty_at(self, panel: dict[str, Any], at: float) -> bool:
        """Whether a panel had nothing to show until this time; one of newest values, in the last five seconds."""
        found = []
        for target in panel["targets"]:
            start = at - 5 if target["instant"] else self.story.start
            found.append((target["refId"], self.prometheus.range(self.expanded(target["expr"]), start, at)))
        return not answer_of(found).values

    def answer(self, panel: dict[str, Any]) -> Answer:
        """What a panel gets over the story, a number at each time of it; bars and tables in the end, unless their
        series end with the task."""
        found = []
        for target in panel["targets"]:
            expression = self.expanded(target["expr"])
            ended = "raftchaos_orchestration_" in expression
            if panel["type"] != "stat" and target["instant"] and not ended:
                results = self.prometheus.instant(expression, self.story.end)
            else:
                results = self.prometheus.range(expression, self.story.start, self.story.end)
            assert results, f"empty: {expression}"
            found.append((target["refId"], results))
        return answer_of(found)


def has_seen_all(prometheus: Prometheus) -> bool:
    """Whether it knows that the killed peer is back, what became of a forecast, and that a fault explains something
    unusual."""
    now = time.time()
    back = prometheus.instant("min(raftchaos_raft_quorum_margin) == 1 and sum(raftchaos_ready) == 3", now)
    due = prometheus.instant("raftchaos_forecast_actual{metric='cpu_percent'} >= 0", now)
    explained = prometheus.instant("sum(raftchaos_anomalies_total{expected='true'}) > 0", now)
    return bool(back) and bool(due) and bool(explained)


@contextlib.contextmanager
def watched(folder: Path) -> Iterator[tuple[Cluster, Seen]]:
    """Three peers with a shop, scraped each second; the story has been played, and they go on until this is left."""
    path = pytest.MonkeyPatch()
    path.setenv("PYTHONPATH", FASTER, prepend=os.pathsep)
    cluster, upstream = Cluster(folder), Upstream()
    hook = WebhookReceiver()
    answers = iter((500,))
    hook.before = lambda: next(answers, 200)
    receiver = {
        "name": "pager",
        "type": "webhook",
        "url": hook.url,
        "secret-file": write_private_file(folder / "key", SIGNING_KEY),
    }
    cluster.config = {"plugins": str(plugins(folder / "plugins")), "notifiers": [receiver]}
    shop = Shop(cluster, upstream)
    prometheus = None
    try:
        shop.start(NODES)
        began = time.time()
        prometheus = Prometheus(folder / "prometheus", cluster)
        seen = Seen(prometheus, play(cluster, shop, began))
        wait_until(lambda: has_seen_all(prometheus), 120, "the forecasts came due, and all is seen to be well again", 1)
        seen.look()
        yield cluster, seen
    finally:
        path.undo()
        shop.close()
        cluster.end()
        upstream.close()
        hook.close()
        if prometheus is not None:
            prometheus.close()
