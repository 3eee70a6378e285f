"""How the requests of a probe or load use the dependencies of a service.

A dependency is identified by the name of its proxy. `raftchaos.verdicts.evaluation.baseline.call_attribution` tells the
calls that the requests cause from background calls, such as the polling of a job queue.
"""

from enum import StrEnum
from typing import Annotated

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.records.record import Finite, Record


class DependencyUse(StrEnum):
    """Whether the requests of a probe or load call a dependency."""

    USED = "used"
    UNUSED = "unused"
    UNKNOWN = "unknown"
    """Their calls could not be told apart from other calls."""


class StoredDependencyCalls(Record, frozen=True, array_like=True):
    """The calls that the requests of one probe or load made to one dependency before the first fault."""

    source: Annotated[str, Meta(max_length=limits.MAX_NAME_LENGTH)]
    """The name of the probe or load."""
    is_load: bool
    proxy: Annotated[str, Meta(max_length=limits.MAX_PROXY_NAME_LENGTH)]
    use: DependencyUse
    calls_per_request: Finite | None = None
    """The mean number of calls that one request causes, or None if it could not be measured."""
    background_calls_per_second: Finite | None = None
    """The rate of the calls that no probe or load causes, or None if it could not be measured."""
    is_sequential: bool | None = None
    """Whether each call of a request waits for the previous one. None if that is unknown, or there is only one call."""
