"""Whether the readings of an objective arrive, and what is wrong with its query if they do not."""

from enum import StrEnum

from raftchaos.common.records.record import Count, Record, Text
from raftchaos.common.schema.api_body import ApiObject


class CollectionStatus(StrEnum):
    """Whether current readings reach the analyst. Unless they do, it is unknown whether the objective is met."""

    OK = "ok"
    LOADING = "loading"
    """The history is being fetched, as after a takeover."""
    STALE = "stale"
    """Prometheus answers, but has no current value, has only a part of the data, or is busy."""
    UNREACHABLE = "unreachable"
    """Prometheus does not answer, or the node lacks a secret or may not connect to it."""
    INVALID = "invalid"
    """Prometheus rejects the query, or it returns a raw counter or too many series, or cannot reach its limit."""
    SUSPENDED = "suspended"
    UNASSIGNED = "unassigned"


class CollectionState(ApiObject, frozen=True):
    """Whether the readings of an objective arrive."""

    status: CollectionStatus
    problem: Text | None = None
    """Why they do not, and what to do about it."""


class QueryProblemKind(StrEnum):
    """What keeps a query from being analyzed. Only an invalid query is not expected to mend by itself."""

    INVALID_QUERY = "invalidQuery"
    NO_SERIES = "noSeries"
    NO_ACCESS = "noAccess"
    SERVER_BUSY = "serverBusy"
    SERVER_FAILED = "serverFailed"
    PARTIAL_RESPONSE = "partialResponse"


class QueryProblem(Record, frozen=True):
    """The reason why a query cannot be analyzed, with the text for the user."""

    kind: QueryProblemKind
    message: Text
    hint: Text

    @property
    def state(self) -> CollectionState:
        """The state of an objective that has this problem."""
        statuses = {
            QueryProblemKind.INVALID_QUERY: CollectionStatus.INVALID,
            QueryProblemKind.NO_SERIES: CollectionStatus.STALE,
            QueryProblemKind.NO_ACCESS: CollectionStatus.UNREACHABLE,
            QueryProblemKind.SERVER_BUSY: CollectionStatus.STALE,
            QueryProblemKind.SERVER_FAILED: CollectionStatus.STALE,
            QueryProblemKind.PARTIAL_RESPONSE: CollectionStatus.STALE,
        }
        return CollectionState(statuses[self.kind], f"{self.message}; {self.hint}")


class LeftOutSeries(ApiObject, frozen=True):
    """The series of a query that are not analyzed because they are infinite, as a share of no limit is."""

    count: int
    names: tuple[str, ...]
    """The names of the first few."""


class QueryFindings(ApiObject, frozen=True):
    """What the author of a query that can be analyzed should know about it."""

    left_out: LeftOutSeries | None = None
    """The infinite series. Their names consist only of their labels."""
    changed_labels: tuple[Text, ...] = ()
    """The labels whose changes seem to have cut the history of a series."""


class QueryCheck(Record, frozen=True):
    """The result of trying a query on a node: either its number of series, or its problem."""

    node: Text
    series_count: Count | None = None
    problem: QueryProblem | None = None
    findings: QueryFindings = QueryFindings()

    @property
    def has_access(self) -> bool:
        """Whether Prometheus has answered the node."""
        return self.problem is None or self.problem.kind is not QueryProblemKind.NO_ACCESS
