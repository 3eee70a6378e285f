"""Measure how soon a new cluster has insights, and whether they fill the Analytics dashboard.

    python benchmarks/first_insights.py [--minutes 20] [--keep-minutes 0]

Three peers relay traffic with a season of five minutes, and node-3 has a scheduled fault of 15 seconds every seven
minutes. A real Prometheus scrapes them. The exit code is 1 if a query of a decomposition, trend or forecast panel has
no data for one of the peers at the end.
"""

import argparse
import asyncio
import contextlib
import json
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.report import machine, show, table
from benchmarks.seasonal_service import SeasonalService
from tests.support.dashboards import lint
from tests.support.dashboards.promql import ALL_SELECTED
from tests.support.processes.cluster_driver import Cluster, PeerProcess, wait_until
from tests.system.dashboards.answers import answer_of
from tests.system.dashboards.scraping import Prometheus

DASHBOARD = Path(__file__).resolve().parent.parent / "grafana" / "dashboards" / "raftchaos-analytics.json"
MODEL_METRICS = ("raftchaos_decomposition", "raftchaos_insight", "raftchaos_forecast_")
SCRAPE_INTERVAL_SECONDS = 5
POLL_INTERVAL_SECONDS = 10


def watch_insights(cluster: Cluster, service: SeasonalService, minutes: float) -> dict[str, float]:
    """Print each new insight, and return the minute of each peer's first insight about latency."""
    first_minutes: dict[str, float] = {}
    printed = set()
    while service.minutes < minutes:
        time.sleep(POLL_INTERVAL_SECONDS)
        for peer in cluster.running():
            answer = wait_until(lambda peer=peer: peer.get("/api/v1/analytics/insights", 60), 120, "the insights")
            for insight in answer["insights"]:
                if insight["metric"].startswith("latency_p95"):
                    first_minutes.setdefault(peer.name, round(service.minutes, 1))
                key = (peer.name, insight["metric"], insight["madeAt"])
                if key not in printed:
                    printed.add(key)
                    print(f"minute {service.minutes:.1f}, {peer.name}: {insight['summary']}", flush=True)
    return first_minutes


def empty_panels(prometheus: Prometheus, peer: PeerProcess) -> list[str]:
    """Return the titles of the panels with a query about the models that has no current value for this peer."""
    variables = {**ALL_SELECTED, "$instance": f"127.0.0.1:{peer.api}", "$__range": "30m", "$__rate_interval": "20s"}
    titles = set()
    for panel in lint.panels(json.loads(DASHBOARD.read_text())):
        if panel["title"] == "Forecast of an objective":  # This cluster has none.
            continue
        for target in panel["targets"]:
            expression = target["expr"]
            for name, value in variables.items():
                expression = expression.replace(name, value)
            answer = answer_of([(target["refId"], prometheus.instant(expression, time.time()))])
            if not answer.values and any(metric in expression for metric in MODEL_METRICS):
                titles.add(panel["title"])
    return sorted(titles)


def measure(cluster: Cluster, service: SeasonalService, prometheus: Prometheus, minutes: float) -> bool:
    """Schedule the fault, watch the cluster and print the results. Return whether all panels have data."""
    document = service.experiment("node-3", schedule={"cron": "*/7 * * * *"})
    cluster["node-1"].post("/api/v1/schedules", {"document": document}, timeout=60)
    first_minutes = watch_insights(cluster, service, minutes)
    empty = {peer.name: empty_panels(prometheus, peer) for peer in cluster.running()}
    result = {
        "machine": machine(),
        "first_insight_minute": first_minutes,
        "empty_panels": empty,
        "experiments": [task["status"] for task in cluster["node-1"].get("/api/v1/tasks")["tasks"]],
        "failed_requests": service.failed_requests,
    }
    rows = [(name, first_minutes.get(name, "never"), ", ".join(titles) or "none") for name, titles in empty.items()]
    show(result, table(("peer", "minute of the first insight", "empty panels"), rows))
    return not any(empty.values())


async def run(folder: Path, minutes: float, keep_minutes: float) -> bool:
    """Start the peers, Prometheus and the traffic, and return the result of `measure`."""
    service = SeasonalService()
    with contextlib.ExitStack() as stack:
        cluster = Cluster(folder).start(3, service.proxies)
        stack.callback(cluster.end)
        prometheus = Prometheus(folder / "prometheus", cluster, SCRAPE_INTERVAL_SECONDS)
        stack.callback(prometheus.close)
        print(f"Prometheus: http://{prometheus.address}")
        for peer in cluster.running():
            print(f"{peer.name}: raftchaos console --peer 127.0.0.1:{peer.api}", flush=True)
        async with service.running():
            is_filled = await asyncio.to_thread(measure, cluster, service, prometheus, minutes)
            await asyncio.to_thread(watch_insights, cluster, service, minutes + keep_minutes)
    return is_filled


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=20)
    parser.add_argument("--keep-minutes", type=float, default=0, help="keep running afterwards, to look at the charts")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        is_filled = asyncio.run(run(Path(folder), options.minutes, options.keep_minutes))
    sys.exit(0 if is_filled else 1)


if __name__ == "__main__":
    main()
