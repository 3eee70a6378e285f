"""The times at which a load sends its requests: at a constant average rate, with a phase that keeps moving.

Evenly spaced requests would stay in step with periodic work of the service. A worker that polls once a second would
then coincide with every tenth request of a load of ten per second, or with none. The first case cannot be told from a
page with a cache (see `raftchaos.verdicts.evaluation.baseline.call_attribution`).

Time is therefore divided into equal slots with one request each, and the request's position moves back and forth
through its slot as a triangle wave. Unlike random arrivals, this neither bunches requests nor leaves long gaps.
"""

from typing import Final

_PHASE_STEP: Final = 0.0618
"""The share of a slot by which the position moves with each request.

It is a tenth of the inverse golden ratio, so that the wave does not repeat after a round number of requests.
"""


def request_due_seconds(request_number: int, requests_per_second: float) -> float:
    """Return the time from the start of a load until one of its requests is due. The first has the number 0."""
    position = abs((request_number * _PHASE_STEP + 1) % 2 - 1)
    return (request_number + position) / requests_per_second
