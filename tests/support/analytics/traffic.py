"""Generated traffic with a known rate, latency and error ratio, for recordings."""

from collections.abc import Callable
from dataclasses import dataclass
from statistics import NormalDist

import numpy as np

from raftchaos import ChaosAnalytics

START = 1_700_000_000 // 86_400 * 86_400
BURST_SECONDS = 5
"""Requests come in bursts at this interval, because recording takes time for each distinct second."""
_Z_95 = NormalDist().inv_cdf(0.95)


@dataclass(frozen=True)
class Traffic:
    """The expected traffic of one endpoint at one moment. The fields have the names and units of the metrics."""

    requests: float = 240.0
    latency_p95: float = 100.0
    error_ratio: float = 0.0


def record_traffic(
    recording: ChaosAnalytics,
    since_minute: float,
    until_minute: float,
    traffic_at: Callable[[float], Traffic] = lambda minute: Traffic(),
    *,
    endpoint: str = "GET /cart",
    proxy: str = "",
    latency_sigma: float = 0.2,
    seed: int = 0,
) -> ChaosAnalytics:
    """Record Poisson arrivals with log-normal latencies, and return the recording. Minutes count from `START`."""
    generator = np.random.default_rng([seed, round(60 * since_minute)])
    seconds = np.arange(round(60 * since_minute), round(60 * until_minute), BURST_SECONDS)
    bursts = [traffic_at(second / 60) for second in seconds]
    counts = generator.poisson([burst.requests * BURST_SECONDS / 60 for burst in bursts])
    noise = generator.lognormal(-_Z_95 * latency_sigma, latency_sigma, counts.sum())
    recording.record_events(
        np.repeat(START + seconds, counts),
        "request",
        endpoint=endpoint,
        proxy=proxy,
        latency_ms=np.repeat([burst.latency_p95 for burst in bursts], counts) * noise,
        error=generator.random(counts.sum()) < np.repeat([burst.error_ratio for burst in bursts], counts),
    )
    # A peer records this gauge even without traffic, which moves the recording's present on.
    recording.record_reading(START + 60 * until_minute, oldest_request_seconds=0.0)
    return recording
