"""The built-in scenarios: named groups of faults that a step of an experiment can refer to.

If a user's file defines a ChaosScenario with the name of a built-in scenario, the user's definition takes precedence.
"""

from typing import Any, Final

from raftchaos.faults.spec.resolved import ResolvedFault


def _scenario(*faults: tuple[str, dict[str, Any]]) -> tuple[ResolvedFault, ...]:
    return tuple(ResolvedFault(type_, parameters) for type_, parameters in faults)


def _slow_network(
    downstream_rate: float, upstream_rate: float, *other_faults: tuple[str, dict[str, Any]]
) -> tuple[ResolvedFault, ...]:
    """Return a bandwidth fault for each direction, followed by `other_faults`.

    The rates are in kilobytes (1000 bytes) per second. Each rate limits the total of all connections through the proxy.
    """
    rates = {"downstream": downstream_rate, "upstream": upstream_rate}
    bandwidth_faults: list[tuple[str, dict[str, Any]]] = [
        ("bandwidth", {"kilobytesPerSecond": rate, "sharedBy": "proxy", "direction": direction})
        for direction, rate in rates.items()
    ]
    return _scenario(*bandwidth_faults, *other_faults)


BUILT_IN_SCENARIOS: Final[dict[str, tuple[ResolvedFault, ...]]] = {
    "slow-network": _scenario(("latency", {"latencyMs": 300.0, "jitterMs": 100.0, "direction": "both"})),
    "flaky-service": _scenario(
        ("http_error", {"statusCode": 503, "probability": 0.2}), ("latency", {"latencyMs": 200.0, "jitterMs": 100.0})
    ),
    "unreliable-connections": _scenario(("reset_peer", {"probability": 0.2, "afterMs": 50.0})),
    "slow_3g": _slow_network(50.0, 50.0, ("latency", {"latencyMs": 200.0, "jitterMs": 40.0, "direction": "both"})),
    "fast_3g": _slow_network(200.0, 94.0, ("latency", {"latencyMs": 75.0, "jitterMs": 15.0, "direction": "both"})),
    "flaky_wifi": _slow_network(
        1_000.0,
        500.0,
        ("latency", {"latencyMs": 20.0, "jitterMs": 30.0, "distribution": "pareto", "direction": "both"}),
        ("reset_peer", {"probability": 0.05, "afterMs": 2_000.0}),
    ),
    "dialup": _slow_network(6.0, 4.0, ("latency", {"latencyMs": 60.0, "jitterMs": 10.0, "direction": "both"})),
    "satellite": _slow_network(
        1_875.0, 375.0, ("latency", {"latencyMs": 300.0, "jitterMs": 20.0, "direction": "both"})
    ),
}
"""The faults of each built-in scenario, with only those parameters that differ from the defaults."""

SCENARIO_SUMMARIES: Final[dict[str, str]] = {
    "slow-network": "300 ms of added latency in both directions, give or take 100 ms",
    "flaky-service": "every fifth HTTP request fails with 503, the others take 200 ms longer",
    "unreliable-connections": "every fifth connection is reset after 50 ms",
    "slow_3g": "a poor mobile network: 400 kbit/s, 400 ms more per round trip",
    "fast_3g": "a mobile network: 1.6 Mbit/s down, 750 kbit/s up, 150 ms more per round trip",
    "flaky_wifi": "8 Mbit/s down, 4 up, low latency with occasional long delays; one connection in twenty is reset",
    "dialup": "a modem: 48 kbit/s down, 32 up, 120 ms more per round trip",
    "satellite": "a geostationary satellite: 15 Mbit/s down, 3 up, 600 ms more per round trip",
}
"""A one-line description of each built-in scenario."""
