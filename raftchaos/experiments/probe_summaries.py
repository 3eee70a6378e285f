"""The summary of a probe's results in one task, which the cluster stores and the `when` of a step can read."""

from typing import Annotated

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.records.record import Count, Finite, Record
from raftchaos.common.schema.api_body import ApiObject


class CountsDuringFaults(Record, frozen=True, array_like=True):
    """The results of a probe while faults were active."""

    total: Count = 0
    """The total number of results. For a traffic probe, the total number of requests."""
    failed: Count = 0
    """The number of failed results or requests."""
    outage_ms: Count = 0
    """The longest period in which no request was served."""

    def plus(self, other: CountsDuringFaults) -> CountsDuringFaults:
        """Combine these counts with `other`, by adding the counts and keeping the longer outage."""
        return CountsDuringFaults(
            self.total + other.total, self.failed + other.failed, max(self.outage_ms, other.outage_ms)
        )


class RequestCounts(ApiObject, frozen=True):
    """The requests to a service from the first fault until the end of its task."""

    total: Count = 0
    failed: Count = 0
    """The requests that got an error or no response, including those whose connection was refused."""
    late: Count = 0
    """The other requests that were known to be late. There may have been more."""

    @property
    def bad(self) -> int:
        """The number of requests that failed or were late."""
        return self.failed + self.late

    def plus(self, other: RequestCounts) -> RequestCounts:
        """Return the sum of these counts and `other`."""
        return RequestCounts(self.total + other.total, self.failed + other.failed, self.late + other.late)


class ResponseTimePercentiles(Record, frozen=True, array_like=True):
    """Percentiles of a probe's response times before, during or after the faults, in milliseconds."""

    p50: Count
    p95: Count
    p99: Count


class StoredProbeSummary(Record, frozen=True, omit_defaults=True):
    """The results of one steady-state probe over the whole task."""

    name: Annotated[str, Meta(max_length=limits.MAX_NAME_LENGTH)]
    total: Count = 0
    """The number of times that the probe ran. For a traffic probe, the number of requests."""
    failed: Count = 0
    """The number of unexpected responses. For a traffic probe, the number of failed or slow requests."""
    not_run: Count = 0
    """The number of times that the probe could not be run."""
    latest_value: Finite | None = None
    """The numeric value of the latest response, if the probe extracts one."""
    counts_during_faults: CountsDuringFaults = CountsDuringFaults()
    """The numbers of all results and of failed results, and the longest outage, while faults were active."""
    latency_before: ResponseTimePercentiles | None = None
    """The response times before the first fault, or None if none were measured."""
    latency_during: ResponseTimePercentiles | None = None
    """The response times while faults were active."""
    latency_after: ResponseTimePercentiles | None = None
    """The response times after the last fault."""
    latency_limit_ms: Count = 0
    """The limit on the response time, or 0 if there is none."""
    counts_since_first_fault: CountsDuringFaults = CountsDuringFaults()
    """The same counts from the first fault to the end of the task, including the time between faults."""
