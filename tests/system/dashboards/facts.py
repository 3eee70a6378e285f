"""For each panel one thing that must be true of the story: not that it is drawn, but that it is right."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from tests.system.dashboards.answers import Answer
from tests.system.dashboards.scenario import LATENCY_MS, NODES, ScenarioRecord

Fact = Callable[[Answer, ScenarioRecord], bool]

SLOW: Final = LATENCY_MS / 1000
NAMES: Final = {"node-1", "node-2", "node-3"}


def _in_order(seen: Answer, story: ScenarioRecord) -> bool:
    """What was predicted lies between the ends of its band."""
    return seen.of("B").least <= seen.of("C").least <= seen.of("A").peak


def _adds_up(seen: Answer, story: ScenarioRecord) -> bool:
    """Trend, seasonal component and remainder add up to the observed value."""
    return abs(sum(seen.of(query).last for query in "BCD") - seen.of("A").last) < 1e-6


DECOMPOSITIONS: Final = tuple(
    f"Decomposition of {subject}"
    for subject in ("the traffic", "the latency", "the error ratio", "CPU use", "memory use", "disk use")
)

OVERVIEW: Final[dict[str, Fact]] = {
    "Safe to start": lambda seen, story: seen.peak == 1 and seen.least == 0,  # the health is that of the last minute
    "Halted": lambda seen, story: set(seen.values) == {0},
    "Voters to spare": lambda seen, story: seen.last == 1 and seen.least == 0,
    "Active faults": lambda seen, story: seen.last == 0 and seen.peak == NODES,
    "Faults without a lease": lambda seen, story: seen.last == 0,
    "Worst health": lambda seen, story: 0 <= seen.least < 95 and seen.peak <= 100,
    "Nodes": lambda seen, story: seen.names("node") == NAMES and seen.of(node=story.killed).peak == 3,
    "Unfinished tasks": lambda seen, story: seen.of(status="running").peak == 1,
    "Ended tasks": lambda seen, story: all(seen.of(result=one).last >= 1 for one in ("failed", "passed", "observed")),
    "Health of each peer": lambda seen, story: len(seen.series) == NODES and seen.least < 95,
    "Notices waiting": lambda seen, story: seen.last == 0 and seen.peak >= 1,
    "Notices lost": lambda seen, story: seen.last == 0,
    "Audit lines lost": lambda seen, story: seen.last == 0,
    "Notices sent": lambda seen, story: (
        seen.of(notifier="webhook", result="sent").peak >= 1 and seen.of(notifier="webhook", result="failed").peak >= 1
    ),
    "Peers": lambda seen, story: seen.names("node") == NAMES,
    "Ready": lambda seen, story: len(seen.series) == NODES and all(one.values[-1] == 1 for one in seen.series),
    "Voters": lambda seen, story: seen.last == NODES,
    "Reached voters": lambda seen, story: 1 <= seen.least < NODES == seen.last,  # one that starts reaches itself first
    "Observers": lambda seen, story: seen.last == 0,
    "Drained nodes": lambda seen, story: seen.last == 0,
    "Insecure peers": lambda seen, story: seen.last == 0,
    "First certificate to expire": lambda seen, story: seen.last > 1000 * story.end,
    "Log and commit index": lambda seen, story: len(seen.series) == 3 * NODES and seen.peak > 50,
    "CPU of each process": lambda seen, story: seen.names("component", 0.0) >= {"main", "proxy", "reaper", "analyst"},
    "Memory of each process": lambda seen, story: seen.of(component="main").peak > 20 * 2**20,
    "Open descriptors": lambda seen, story: seen.of(component="proxy").peak > 5,
    "Restarted processes": lambda seen, story: seen.least >= 0,
    "Uptime of each process": lambda seen, story: seen.least > 0 and seen.peak < 3600,
}

DISTRIBUTED: Final[dict[str, Fact]] = {
    "Active nodes": lambda seen, story: seen.last == NODES and seen.least == NODES - 1,
    "Leaders": lambda seen, story: seen.last == 1,
    "Leader": lambda seen, story: set(story.leaders) <= seen.names("instance") and seen.names("node") <= NAMES,
    "Term": lambda seen, story: seen.last > seen.least >= 1,
    "Quorum margin": lambda seen, story: seen.last == 1 and seen.least == 0,
    "Success rate": lambda seen, story: 0.3 < seen.last < 1,
    "Node status": lambda seen, story: seen.names("node") == NAMES and seen.of(node=story.killed).peak == 3,
    "Who leads": lambda seen, story: set(story.leaders) <= seen.names("instance", 0),
    "Running tasks": lambda seen, story: seen.peak == 1 and seen.last == 0,
    "Nodes by status": lambda seen, story: seen.of(status="active").last == NODES,
    "Running by mode": lambda seen, story: seen.names("mode") >= {"parallel", "sequential"} and seen.peak == 0,
    "Tasks by mode": lambda seen, story: (
        seen.names("mode", 0.5) == {"parallel", "sequential", "leaderAssigned", "peerToPeer"}
    ),
    "Task time-line": lambda seen, story: seen.names("task") == set(story.tasks.values()),
    "Tasks": lambda seen, story: seen.of(task=story.tasks["slow"]).names("status") == {"completed"},
    "Task duration": lambda seen, story: 5 < seen.of("B", mode="parallel").peak <= 60,
    "Commit latency": lambda seen, story: seen.least > 0 and seen.peak <= 2.5,
    "Distribution of commit latency": lambda seen, story: seen.names("le", 0.0) >= {"+Inf"},
    "Leader changes": lambda seen, story: seen.peak >= 1,
    "Apply lag": lambda seen, story: len(seen.series) == NODES and all(one.values[-1] == 0 for one in seen.series),
    "Members behind the leader": lambda seen, story: (
        seen.names("node") == NAMES and seen.of(node=story.killed).peak > 0
    ),
    "Raft timer lag and election timeout": lambda seen, story: (
        seen.of("B").last > 0.1 and len(seen.of("A").series) == NODES
    ),
    "Event loop lag": lambda seen, story: len(seen.series) == NODES and seen.peak <= 1,
    "Heartbeats": lambda seen, story: seen.names("node", 0.5) == NAMES,
    "Different states at one index": lambda seen, story: set(seen.values) == {0},
    "Links between voters": lambda seen, story: (
        len(seen.series) == NODES * (NODES - 1) and seen.of(peer=story.killed).least == 0
    ),
    "Log entries": lambda seen, story: len(seen.series) == NODES and seen.peak > 50,
    "Snapshots": lambda seen, story: len(seen.series) == NODES and seen.least >= 0,
}

ORCHESTRATION: Final[dict[str, Fact]] = {
    "Active": lambda seen, story: seen.peak == 1 and seen.last == 0,
    "Orphaned faults": lambda seen, story: seen.last == 0,
    "Fault mismatches": lambda seen, story: seen.last == 0,
    "Failed reverts": lambda seen, story: seen.last >= 1,
    "Blast radius used": lambda seen, story: seen.peak == 1 and seen.last == 0,
    "Oldest lease": lambda seen, story: seen.least >= 0 and seen.last < 2,
    "Progress": lambda seen, story: (
        seen.names("task") >= {story.tasks["slow"], story.tasks["twice"]} and seen.peak <= 1
    ),
    "Running tasks": lambda seen, story: (
        seen.of("B", task=story.tasks["twice"]).peak == 1 and seen.of("A", task=story.tasks["twice"]).peak == 2
    ),
    "Steps by status": lambda seen, story: seen.of(status="failed").peak == 1,
    "Failed steps": lambda seen, story: seen.peak >= 1,
    "Duration of steps": lambda seen, story: 10 < seen.of(result="succeeded").peak <= 30,
    "Duration of all steps": lambda seen, story: seen.of(le="30.0").peak > seen.of(le="10.0").least,
    "Duration of tasks": lambda seen, story: 10 < seen.peak <= 60,
    "Verdicts": lambda seen, story: seen.of(result="failed").last >= 1,
    "Parallel and sequential": lambda seen, story: seen.names("mode") >= {"parallel", "sequential"},
    "Active faults": lambda seen, story: seen.names("fault") == {"latency", "rate_limit", "http_error", "custom"},
    "Effect of each fault": lambda seen, story: seen.of(fault="latency").last > 20,
    "Expected and observed faults": lambda seen, story: seen.of("A").peak == seen.of("B").peak == NODES,
    "Mismatches by kind": lambda seen, story: seen.names("kind") == {"missing", "leftOver", "unreadable"},
    "Nodes with faults and their limit": lambda seen, story: seen.of("A").peak == seen.of("B").least == NODES,
    "Lease age of each peer": lambda seen, story: len(seen.series) == NODES,
    "Time to revert": lambda seen, story: 0 < seen.peak <= 15,
    "Time to detect": lambda seen, story: 0 < seen.peak <= 600,
    "Failed reverts by fault": lambda seen, story: seen.of(fault="custom").peak >= 1,
    "Injections": lambda seen, story: seen.of(fault="latency").last >= NODES,
}

ANALYTICS: Final[dict[str, Fact]] = {
    "Impact severity": lambda seen, story: 0 < seen.peak <= 1,
    "Peak of the impact": lambda seen, story: 0 < seen.last <= 1,
    "Unexpected anomalies": lambda seen, story: seen.last >= 0,
    "Expected anomalies": lambda seen, story: seen.last >= 1,
    "Failed requests": lambda seen, story: 0 < seen.last < 0.5,
    "Slowdown": lambda seen, story: seen.least < 0,
    "Latency observed": lambda seen, story: seen.of("B").peak >= SLOW,
    "Latency injected": lambda seen, story: 0.8 * SLOW <= seen.of("A").peak <= 2 * SLOW,
    "Requests by status": lambda seen, story: seen.of(status="5xx").peak > 0 and seen.of(status="2xx").peak > 5,
    "All latencies": lambda seen, story: seen.of(le="0.5").peak > 0,
    "Slowest commands and queries": lambda seen, story: seen.of(proxy="cache", operation="PING").peak > 0,
    "Failed commands and queries": lambda seen, story: seen.names("operation", 0) == {"GET"},
    "Events by type": lambda seen, story: seen.names("type") >= {"leaderChanged", "taskSubmitted", "runStatus"},
    "Events": lambda seen, story: seen.peak > 1,
    "Most affected endpoints": lambda seen, story: seen.peak > 20,
    "Faults by type": lambda seen, story: seen.of(fault="latency").last >= NODES,
    "Protocols": lambda seen, story: seen.of(protocol="http").last > 100,
    "Rate-limit violations": lambda seen, story: seen.peak > 1,
    "Impact of each fault": lambda seen, story: seen.of("B", fault="latency").last > 20,
    "Anomalies": lambda seen, story: seen.of(expected="true").peak >= 1,
    "Health by component": lambda seen, story: seen.names("component") >= {"total", "errors", "anomalies"},
    **dict.fromkeys(DECOMPOSITIONS, _adds_up),
    "Forecast band of the CPU": _in_order,
    "Forecast band of memory": _in_order,
    "Forecast band of the disk": _in_order,
    "Resources that run out": lambda seen, story: seen.least >= 0 and seen.peak <= 1,
    "Coverage of the intervals": lambda seen, story: 0 <= seen.last <= 1,
    "Forecast error": lambda seen, story: seen.last >= 0,
    "Failed forecasts": lambda seen, story: seen.least >= 0,
    "Not recorded": lambda seen, story: seen.names("reason") == {"queue", "late", "ahead"},
    "Insights": lambda seen, story: seen.peak >= 1,
}

FACTS: Final[dict[str, dict[str, Fact]]] = {
    "raftchaos-overview.json": OVERVIEW,
    "raftchaos-distributed.json": DISTRIBUTED,
    "raftchaos-orchestration.json": ORCHESTRATION,
    "raftchaos-analytics.json": ANALYTICS,
}
