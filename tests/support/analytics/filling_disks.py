"""Two disks for a real Prometheus, of which one will reach its limit in three days."""

import random
import time

from tests.support.services.prometheus_server import DAY, SeriesFunction

QUERY = "disk_used"
LIMIT = 90
GROWTH_PER_DAY = 4
DAYS_LEFT = 3
FILLING_LABELS = '{instance="db",mount="/data"}'
FLAT_LABELS = '{instance="db",mount="/"}'


def disk_series() -> dict[str, SeriesFunction]:
    """Return the series for a `PrometheusServer`."""
    crossing_time = time.time() + DAYS_LEFT * DAY
    noise = random.Random(1)
    return {
        QUERY + FILLING_LABELS: lambda at: noise.gauss(LIMIT + GROWTH_PER_DAY * (at - crossing_time) / DAY, 0.1),
        QUERY + FLAT_LABELS: lambda _: noise.gauss(40, 0.1),
    }
