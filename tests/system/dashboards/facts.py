"""For each panel, a fact about the scenario that its data must show. This checks that the panel is correct."""

from collections.abc import Callable
from typing import Final

from raftchaos.monitoring.metrics.catalog.analytics import INSIGHT_VALUES
from raftchaos.monitoring.metrics.catalog.orchestration import CELL_RESULTS
from tests.support.analytics import filling_disks
from tests.support.services.prometheus_server import DAY
from tests.system.dashboards.answers import Answer
from tests.system.dashboards.scenario import LATENCY_MS, NODES, ScenarioRecord

Fact = Callable[[Answer, ScenarioRecord], bool]

LATENCY_SECONDS: Final = LATENCY_MS / 1000
NODE_NAMES: Final = {"node-1", "node-2", "node-3"}
FILLING_DISK: Final = f"disks{filling_disks.FILLING_LABELS}"


def _is_forecast(data: Answer, record: ScenarioRecord) -> bool:
    """Return whether one series is drawn with its past, its limit, and a line into the future within its band."""
    lower, predicted, upper = (data.of(statistic=name) for name in ("lower", "predicted", "upper"))
    is_one_series = len(data.series) == len(INSIGHT_VALUES) and len(data.names("series")) == 1
    return is_one_series and bool(predicted.values) and lower.last <= predicted.last <= upper.last


def _shows_a_day_of_growth(data: Answer, record: ScenarioRecord) -> bool:
    predicted = data.of(series=FILLING_DISK, statistic="predicted")
    return _is_forecast(data, record) and abs(predicted.last - predicted.least - filling_disks.GROWTH_PER_DAY) < 0.5


def _adds_up(data: Answer, record: ScenarioRecord) -> bool:
    """Return whether trend, seasonal component and remainder add up to the observed value."""
    parts = {"trend", "seasonal", "remainder"}
    (observed,) = data.names("component") - parts
    return abs(sum(data.of(component=part).last for part in parts) - data.of(component=observed).last) < 1e-6


def _has_limit(limit: float) -> Fact:
    """Return the fact that a forecast is drawn with this limit."""
    return lambda data, record: _is_forecast(data, record) and data.of(statistic="limit").last == limit


OVERVIEW: Final[dict[str, Fact]] = {
    # The health covers the last minute.
    "Safe to start": lambda data, record: data.peak == 1 and data.least == 0,
    "Halted": lambda data, record: set(data.values) == {0},
    "Voters to spare": lambda data, record: data.last == 1 and data.least == 0,
    "Active faults": lambda data, record: data.last == 0 and data.peak == NODES,
    "Faults without a lease": lambda data, record: data.last == 0,
    "Worst health": lambda data, record: 0 <= data.least < 95 and data.peak <= 100,
    "Standing matrix": lambda data, record: (
        data.of(link="shop → web", event="errors").last == CELL_RESULTS.index("failed")
    ),
    "Time since the last test": lambda data, record: data.names("suite") == {"weekly"} and data.last >= 0,
    "Nodes": lambda data, record: data.names("node") == NODE_NAMES and data.of(node=record.killed).peak == 3,
    "Unfinished tasks": lambda data, record: data.of(status="running").peak == 1,
    "Ended tasks": lambda data, record: all(
        data.of(result=verdict).last >= 1 for verdict in ("failed", "passed", "observed")
    ),
    "Health of each peer": lambda data, record: len(data.series) == NODES and data.least < 95,
    "Notifications pending": lambda data, record: data.last == 0 and data.peak >= 1,
    "Notifications lost": lambda data, record: data.last == 0,
    "Audit lines lost": lambda data, record: data.last == 0,
    "Notifications sent": lambda data, record: (
        data.of(notifier="webhook", result="sent").peak >= 1 and data.of(notifier="webhook", result="failed").peak >= 1
    ),
    "Peers": lambda data, record: data.names("node") == NODE_NAMES,
    "Ready": lambda data, record: len(data.series) == NODES and all(verdict.values[-1] == 1 for verdict in data.series),
    "Voters": lambda data, record: data.last == NODES,
    # A peer that starts reaches only itself at first.
    "Reached voters": lambda data, record: 1 <= data.least < NODES == data.last,
    "Observers": lambda data, record: data.last == 0,
    "Drained nodes": lambda data, record: data.last == 0,
    "Insecure peers": lambda data, record: data.last == 0,
    "First certificate to expire": lambda data, record: data.last > 1000 * record.end,
    "Log and commit index": lambda data, record: len(data.series) == 3 * NODES and data.peak > 50,
    "CPU of each process": lambda data, record: data.names("component", 0.0) >= {"main", "proxy", "reaper", "analyst"},
    "Memory of each process": lambda data, record: data.of(component="main").peak > 20 * 2**20,
    "Open descriptors": lambda data, record: data.of(component="proxy").peak > 5,
    "Restarted processes": lambda data, record: data.least >= 0,
    "Uptime of each process": lambda data, record: data.least > 0 and data.peak < 3600,
}

DISTRIBUTED: Final[dict[str, Fact]] = {
    "Active nodes": lambda data, record: data.last == NODES and data.least == NODES - 1,
    "Leaders": lambda data, record: data.last == 1,
    "Leader": lambda data, record: set(record.leaders) <= data.names("instance") and data.names("node") <= NODE_NAMES,
    "Term": lambda data, record: data.last > data.least >= 1,
    "Quorum margin": lambda data, record: data.last == 1 and data.least == 0,
    "Success rate": lambda data, record: 0.3 < data.last < 1,
    "Node status": lambda data, record: data.names("node") == NODE_NAMES and data.of(node=record.killed).peak == 3,
    "Who leads": lambda data, record: set(record.leaders) <= data.names("instance", 0),
    "Running tasks": lambda data, record: data.peak == 1 and data.last == 0,
    "Nodes by status": lambda data, record: data.of(status="active").last == NODES,
    "Running by mode": lambda data, record: data.names("mode") >= {"parallel", "sequential"} and data.peak == 0,
    "Tasks by mode": lambda data, record: (
        data.names("mode", 0.5) == {"parallel", "sequential", "leaderAssigned", "peerToPeer"}
    ),
    "Task time-line": lambda data, record: data.names("task") == set(record.tasks.values()),
    "Tasks": lambda data, record: data.of(task=record.tasks["slow"]).names("status") == {"completed"},
    "Task duration": lambda data, record: 5 < data.of("B", mode="parallel").peak <= 60,
    "Commit latency": lambda data, record: data.least > 0 and data.peak <= 2.5,
    "Distribution of commit latency": lambda data, record: data.names("le", 0.0) >= {"+Inf"},
    "Leader changes": lambda data, record: data.peak >= 1,
    "Apply lag": lambda data, record: (
        len(data.series) == NODES and all(series.values[-1] == 0 for series in data.series)
    ),
    "Members behind the leader": lambda data, record: (
        data.names("node") == NODE_NAMES and data.of(node=record.killed).peak > 0
    ),
    "Raft timer lag and election timeout": lambda data, record: (
        data.of("B").last > 0.1 and len(data.of("A").series) == NODES
    ),
    "Event loop lag": lambda data, record: len(data.series) == NODES and data.peak <= 1,
    "Heartbeats": lambda data, record: data.names("node", 0.5) == NODE_NAMES,
    "Peers whose state differs": lambda data, record: set(data.values) == {0},
    "Links between voters": lambda data, record: (
        len(data.series) == NODES * (NODES - 1) and data.of(peer=record.killed).least == 0
    ),
    "Log entries": lambda data, record: len(data.series) == NODES and data.peak > 50,
    "Snapshots": lambda data, record: len(data.series) == NODES and data.least >= 0,
}

ORCHESTRATION: Final[dict[str, Fact]] = {
    "Active": lambda data, record: data.peak == 1 and data.last == 0,
    "Orphaned faults": lambda data, record: data.last == 0,
    "Fault mismatches": lambda data, record: data.last == 0,
    "Failed reverts": lambda data, record: data.last >= 1,
    "Blast radius used": lambda data, record: data.peak == 1 and data.last == 0,
    "Oldest lease": lambda data, record: data.least >= 0 and data.last < 2,
    "Progress": lambda data, record: (
        data.names("task") >= {record.tasks["slow"], record.tasks["twice"]} and data.peak <= 1
    ),
    "Running tasks": lambda data, record: (
        data.of("B", task=record.tasks["twice"]).peak == 1 and data.of("A", task=record.tasks["twice"]).peak == 2
    ),
    "Cells that passed": lambda data, record: data.names("suite") == {"weekly"} and data.last == 0,
    "Cells by result": lambda data, record: data.names("result") == {"failed"} and data.last == 1,
    "Trend of the cells that passed": lambda data, record: len(data.series) == 1 and set(data.values) == {0},
    "Steps by status": lambda data, record: data.of(status="failed").peak == 1,
    "Failed steps": lambda data, record: data.peak >= 1,
    "Duration of steps": lambda data, record: 10 < data.of(result="succeeded").peak <= 30,
    "Duration of all steps": lambda data, record: data.of(le="30.0").peak > data.of(le="10.0").least,
    "Duration of tasks": lambda data, record: 10 < data.peak <= 60,
    "Outcomes": lambda data, record: data.of(result="failed").last >= 1,
    "Parallel and sequential": lambda data, record: data.names("mode") >= {"parallel", "sequential"},
    "Active faults": lambda data, record: data.names("fault") == {"latency", "rate_limit", "http_error", "custom"},
    "Effect of each fault": lambda data, record: data.of(fault="latency").last > 20,
    "Expected and observed faults": lambda data, record: data.of("A").peak == data.of("B").peak == NODES,
    "Mismatches by kind": lambda data, record: data.names("kind") == {"missing", "leftOver", "unreadable"},
    "Nodes with faults and their limit": lambda data, record: data.of("A").peak == data.of("B").least == NODES,
    "Lease age of each peer": lambda data, record: len(data.series) == NODES,
    "Time to revert": lambda data, record: 0 < data.peak <= 15,
    "Time to detect": lambda data, record: 0 < data.peak <= 600,
    "Failed reverts by fault": lambda data, record: data.of(fault="custom").peak >= 1,
    "Injections": lambda data, record: data.of(fault="latency").last >= NODES,
}

ANALYTICS: Final[dict[str, Fact]] = {
    "Time to the limit": lambda data, record: (
        abs(data.of("A", series=FILLING_DISK).last / DAY - filling_disks.DAYS_LEFT) < 0.3
        and data.of("B", series=FILLING_DISK).last == 1
        and "memory_percent" in data.names("series")
    ),
    "Objectives": lambda data, record: data.of(objective="disks", status="ok").last == 2,
    "Forecast of disk use": _has_limit(95),
    "Forecast of an objective": _shows_a_day_of_growth,
    "Forecast of CPU use": _has_limit(90),
    "Forecast of memory use": _has_limit(95),
    "Forecast of a proxy": _is_forecast,
    "Health": lambda data, record: data.of("A").names("node") == NODE_NAMES and "errors" in data.names("component"),
    "Decomposition": _adds_up,
    "Anomalies": lambda data, record: data.of(expected="true").peak >= 1,
    "Impact severity": lambda data, record: 0 < data.of("A").peak <= 1 and data.of("B").names("objective") == {"disks"},
    "Latency": lambda data, record: (
        data.of("B", proxy="web").peak >= LATENCY_SECONDS
        and data.of("B").names("proxy") == {"web", "cache"}
        and 0.8 * LATENCY_SECONDS <= data.of("D").peak <= 2 * LATENCY_SECONDS
    ),
    "Requests by status": lambda data, record: (
        data.of(status="5xx").peak > 0 and data.of(status="2xx").peak > 5 and data.of("B").peak > 1
    ),
    "All latencies": lambda data, record: data.of(le="0.5").peak > 0,
    "Commands and queries": lambda data, record: (
        data.of("A", proxy="cache", operation="PING").peak > 0 and data.of("B").names("operation", 0) == {"GET"}
    ),
    "Events by type": lambda data, record: data.names("type") >= {"leaderChanged", "taskSubmitted", "runStatus"},
    "Impact of each fault": lambda data, record: (
        data.of("A", fault="latency").last >= NODES and data.of("B", fault="latency").last > 20
    ),
    "Most affected endpoints": lambda data, record: data.peak > 20,
    "Protocols": lambda data, record: data.of(protocol="http").last > 100,
    "Analysts": lambda data, record: data.of("A").peak == 0 and data.of("B").peak >= 1 and data.of("D").peak <= 1,
}

FACTS: Final[dict[str, dict[str, Fact]]] = {
    "raftchaos-overview.json": OVERVIEW,
    "raftchaos-distributed.json": DISTRIBUTED,
    "raftchaos-orchestration.json": ORCHESTRATION,
    "raftchaos-analytics.json": ANALYTICS,
}
