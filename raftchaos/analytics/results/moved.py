"""The metrics that moved during the faults of a task, as its report lists them."""

from enum import StrEnum

from raftchaos.common.schema.api_body import ApiObject, ApiResponse


class Quantity(StrEnum):
    """What the readings of a moved metric are."""

    VALUE = "value"
    RATE = "rate"
    """The increase of a counter per second."""
    MEAN = "mean"
    """The mean of the new observations of a histogram or summary."""


class ReturnState(StrEnum):
    """Whether a moved metric came back to its earlier level. Reports list the states in this order."""

    NOT_RETURNED = "notReturned"
    STILL_AWAY = "stillAway"
    """It had not come back at its last reading, but too little time has passed since the faults to call that final."""
    NOT_KNOWN_YET = "notKnownYet"
    """It came back during the faults, and has no reading since their end."""
    OTHER_FAULT = "otherFault"
    """Another task's fault was active before the metric had enough time."""
    MAY_BE_COUNTER = "mayBeCounter"
    """It stayed high, but it has no declared type and has never fallen, so it may count events."""
    NO_READINGS = "noReadings"
    """The series ended before it had enough time."""
    RETURNED = "returned"


class MovedMetric(ApiObject, frozen=True, kw_only=True):
    """A series that left its earlier range during the faults."""

    name: str
    labels: dict[str, str]
    quantity: Quantity
    score: float
    """The distance of `during` from `before`, as a multiple of the largest distance on that side in the history."""
    before: float
    during: float
    """The most distant level that lasted for several readings."""
    after: float | None
    """The latest reading after the faults, or null if there is none."""
    state: ReturnState
    observed_seconds: float
    """The time from the end of the faults to that reading."""
    history_readings: int
    """The number of readings without faults with which the series was compared."""
    is_reliable: bool
    """Whether that history is long enough for a move by chance to be rare."""
    start_ms: int
    """The time of the first of `readings`."""
    interval_ms: int
    readings: tuple[float | None, ...]
    """The readings around the faults, for a chart, with null for gaps."""
    label: str = ""
    """The name and the quantity in words."""
    state_text: str = ""
    """The state in words."""


class SearchProblem(StrEnum):
    """The reason why the search for moved metrics did not begin, or ended early."""

    NEEDS_OPERATOR = "needsOperator"
    CREDENTIALS_NOT_STORED = "credentialsNotStored"
    NO_QUERY_API = "noQueryApi"
    QUERY_FAILED = "queryFailed"
    PEER_FAILED = "peerFailed"
    TIME_LIMIT = "timeLimit"


class MovedMetrics(ApiObject, frozen=True, kw_only=True):
    """The result of a search for moved metrics. It is evidence, which neither affects a verdict nor shows a cause."""

    server: str
    """The address of the Prometheus."""
    faults_start_ms: int
    faults_end_ms: int
    problem: SearchProblem | None = None
    problem_detail: str | None = None
    metrics: tuple[MovedMetric, ...] = ()
    """The most notable of the series that moved."""
    moved_series: int = 0
    not_returned_series: int = 0
    still_away_series: int = 0
    compared_series: int = 0
    history_readings: int = 0
    """The median number of readings without faults that the compared series had."""
    is_reliable: bool = False
    """Whether that history is long enough for a move by chance to be rare."""
    compared_jobs: tuple[str, ...] = ()
    """The values of the label `job` whose series were read. An empty one stands for series without that label."""
    coarse_jobs: tuple[str, ...] = ()
    """The jobs that are scraped too rarely to show a change that lasted only as long as the faults."""
    partial_jobs: tuple[str, ...] = ()
    """The jobs of which some targets or metrics were left out, because of the limits on size and time."""
    omitted_jobs: tuple[str, ...] = ()
    """The jobs that were left out entirely."""
    sparse_series: int = 0
    """The number of series that had too few readings before or during the faults to be compared."""
    omitted_servers: tuple[str, ...] = ()
    """The addresses of other known servers, which were not searched."""
    has_other_faults: bool = False
    """Whether the faults of another task were active at the same time."""
    complete_at_ms: int | None = None
    """The time from which a new search can say which metrics did not return, or null if this one can."""
    summary: str = ""
    """The result as a sentence."""
    notes: tuple[str, ...] = ()
    """Sentences on what the result does not show."""


class MovedMetricsResponse(ApiResponse, frozen=True, kw_only=True):
    """The moved metrics of a task."""

    moved_metrics: MovedMetrics | None
    """The result, or null if no Prometheus is known or the task had no faults."""
