"""The API's requests and responses for scans.

A *scan* is a task in which a client chooses the faults from moment to moment. In each *exchange*, the client sends the
faults that should be active, and receives the *trace*: the calls that the scan's proxies have seen.
"""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.records.record import MAX_INT64
from raftchaos.common.schema.api_body import ApiRequestBody, ApiResponse, Name, ShortText
from raftchaos.experiments.results.scan_report import ScanReport
from raftchaos.experiments.results.tasks import TaskId
from raftchaos.proxy.spec.trials import (
    MAX_SOUGHT_VALUE_LENGTH,
    MAX_SOUGHT_VALUES,
    MIN_SOUGHT_VALUE_LENGTH,
    Trace,
    TrialFault,
)

MAX_SCAN_FAULTS: Final = 128
"""The maximum number of faults that are active in one scan at the same time."""


class ScanBody(ApiRequestBody, frozen=True):
    """A request to start a scan on the node that receives it. It needs `proxies`, `owner` or both.

    With `owner`, all temporary proxies of that owner take part, including those that are created during the scan.
    """

    name: Name
    proxies: Annotated[
        tuple[ShortText, ...],
        Meta(max_length=limits.MAX_RUN_TARGETS - 1, description="a list of the names of this node's proxies"),
    ] = ()
    owner: ShortText = ""
    deadline_seconds: Annotated[
        float,
        Meta(gt=0, le=limits.MAX_STEP_DURATION, description="a positive number of seconds, at most a day"),
    ] = limits.DEFAULT_DEADLINE
    environment: ShortText = ""
    """The environment that the scan is meant for, as in an experiment."""
    id: TaskId = ""
    """The ID of the task. If the caller chooses none, one is generated."""


class ExchangeBody(ApiRequestBody, frozen=True):
    """A request to make exactly these faults active. It also renews the scan."""

    sequence: Annotated[int, Meta(ge=1, le=MAX_INT64, description="a whole number from 1")]
    """A number that grows with each exchange. A repeated request changes nothing, and gets the same response."""
    faults: Annotated[
        tuple[TrialFault, ...],
        Meta(
            max_length=MAX_SCAN_FAULTS,
            description=f"a list of at most {MAX_SCAN_FAULTS} faults, each with id, proxy, type and parameters",
        ),
    ] = ()
    sought_values: Annotated[
        tuple[Annotated[str, Meta(min_length=MIN_SOUGHT_VALUE_LENGTH, max_length=MAX_SOUGHT_VALUE_LENGTH)], ...],
        Meta(
            max_length=MAX_SOUGHT_VALUES,
            description=f"a list of at most {MAX_SOUGHT_VALUES} strings of {MIN_SOUGHT_VALUE_LENGTH} to "
            f"{MAX_SOUGHT_VALUE_LENGTH} characters",
        ),
    ] = ()
    """Until the next exchange, a call that contains one of these values is marked. They are not stored or logged."""


class ExchangeResponse(ApiResponse, frozen=True):
    """The response to an exchange, which is sent once the faults are in effect."""

    trace: Trace
    has_more: bool = False
    """Whether further calls did not fit into the response. The next exchange returns them."""


class RenewalResponse(ApiResponse, frozen=True):
    """The response to the renewal of a scan."""

    lease_seconds: float
    """The time after which the scan ends unless it is renewed again."""


class FinishScanBody(ApiRequestBody, frozen=True):
    """A request to store the result of a scan, and to end its task."""

    scan: Annotated[ScanReport, Meta(description="the report of the scan")]
