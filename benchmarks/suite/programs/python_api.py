"""Programs that use the documented Python API. The measured installation runs them.

    python python_api.py FUNCTION [ARGUMENT]...

Each function returns the number of its results, which is printed. It imports only what it needs, as a user's program
would, because the imports are a part of its cost.
"""

import asyncio
import inspect
import json
import math
import operator
import random
import sys
import time
from pathlib import Path

import raftchaos
lazy from raftchaos.scan import Scan, ScanPlan, parse_url_options

FAILURE_SECONDS = 300
SEASON_SECONDS = 900
BURST_SECONDS = 10
"""Recording costs the most for each new second, which `record` measures. In bursts, it does not hide the analysis."""


def record(events: str, seed: str) -> int:
    """Record a request each second, one call at a time, and count the factors of the health that follows."""
    generator = random.Random(seed)
    analytics = raftchaos.ChaosAnalytics()
    start = time.time() - int(events)
    for second in range(int(events)):
        analytics.record_event("request", at=start + second, endpoint="/cart", latency_ms=generator.gauss(40, 3))
    return len(raftchaos.AdvancedAnalyticsEngine(analytics).calculate_health_score().factors)


def analyze(analysis: str, events: str, seed: str) -> int:
    """Record a request each second, of which some minutes fail, and analyze them."""
    generator = random.Random(seed)
    analytics = raftchaos.ChaosAnalytics()
    engine = raftchaos.AdvancedAnalyticsEngine(analytics)
    end = time.time() // 60 * 60
    start = end - int(events)
    times = [start + second - second % BURST_SECONDS for second in range(int(events))]
    latencies = [generator.gauss(40, 3) + 10 * math.sin(math.tau * at / SEASON_SECONDS) for at in times]
    errors = [FAILURE_SECONDS < end - at <= 2 * FAILURE_SECONDS for at in times]
    analytics.record_events(times, "request", endpoint="/cart", latency_ms=latencies, error=errors)
    analyses = {
        "anomalies": lambda: engine.get_anomalies(since=start),
        "trend": lambda: [engine.analyze_trend("latency_p95", start, end).summary],
        "decompose": lambda: engine.decompose("latency_p95", start, end).trend,
        "insights": engine.generate_insights,
        "health": lambda: engine.calculate_health_score().factors,
    }
    return len(analyses[analysis]())


async def read(address: str, method: str, field: str, *arguments: str) -> int:
    """Call a method of the client, and count the items of its result, or of one of its fields."""
    async with raftchaos.Client([address]) as client:
        result = await getattr(client, method)(*arguments)
    return len(operator.attrgetter(field)(result) if field else result)


async def run_tasks(address: str, file: str) -> int:
    """Submit the experiments in a JSON file, and wait for all of them."""
    documents = json.loads(await asyncio.to_thread(Path(file).read_text))
    async with raftchaos.Client([address]) as client:
        tasks = [await client.submit(document) for document in documents]
        return len([await client.wait(task.id) for task in tasks])


async def run_scenario(address: str, steps: str) -> int:
    """Run one experiment through the coordinator."""
    scenario = raftchaos.OrchestratedScenario("test")
    for number in range(int(steps)):
        parameters = {"proxy": "proxy-0", "latencyMs": 5}
        step = raftchaos.ScenarioStep(f"slow-{number}", "latency", duration_seconds=0.1, parameters=parameters)
        scenario = scenario.add_step(step)
    async with raftchaos.DistributedCoordinator("node-1", address=address) as coordinator:
        task = await coordinator.create_task(scenario)
        return len((await task.wait()).steps)


async def halt(address: str) -> int:
    """Revert all faults, and count the nodes that have confirmed it."""
    async with raftchaos.Client([address]) as client:
        return len((await client.halt("benchmark")).reverts.confirmed_nodes)


async def scan(file: str) -> int:
    """Scan the `requests` of a JSON file with its `command` and `check`, and count the findings."""
    plan = json.loads(await asyncio.to_thread(Path(file).read_text))
    requests = parse_url_options(plan["requests"], headers={})
    scan = Scan(ScanPlan(requests=tuple(requests), command=tuple(plan["command"]), only_checks=(plan["check"],)))
    await scan.run()
    return len(scan.report().findings)


if __name__ == "__main__":
    result = globals()[sys.argv[1]](*sys.argv[2:])
    print(asyncio.run(result) if inspect.iscoroutine(result) else result)
