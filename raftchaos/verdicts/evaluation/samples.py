"""Samples: the results of probes that nodes send to the leader, and the messages that carry them.

The leader evaluates the samples in `raftchaos.verdicts.evaluation.evaluator`.

A peer holds tens of thousands of samples. They cannot form reference cycles, so they are hidden from the garbage
collector (`gc=False`), which stops all threads while it runs.
"""

from typing import Self

import msgspec

from raftchaos.common.records.record import Count, Finite, PeerMessage, Record, unpack
from raftchaos.measurements.call_log import CallLog, RequestPeriod
from raftchaos.measurements.probe_failures import ProbeFailure, SequenceFailed, SlowResponse
from raftchaos.measurements.traffic_bucket import HUNG_AFTER_SECONDS, NO_STATUS_COUNTS, PendingRequests, StatusCounts
from raftchaos.probes.results.metric_timing import MetricReading
from raftchaos.probes.results.response_shapes import ResponseBaseline
from raftchaos.probes.results.service_activity import ServiceActivity
from raftchaos.probes.results.write_audit import WriteAuditStatus

_NO_PENDING_REQUESTS = PendingRequests()


def is_slow(failure: ProbeFailure) -> bool:
    """Return whether a request has only failed by getting the right response too late."""
    return isinstance(failure.cause if isinstance(failure, SequenceFailed) else failure, SlowResponse)


class ProbeSource(Record, frozen=True, array_like=True, tag="probe"):
    """The source of samples from a probe. `index` is the probe's position in the task's list of probes."""

    index: Count


class AssertionSource(Record, frozen=True, array_like=True, tag="assertion"):
    """The source of samples that a node collects for an assertion.

    `index` is the assertion's position in the task's list of assertions. `raftchaos.verdicts.evaluation.assertions`
    describes what `ProbeSample.counts` means in these samples.
    """

    index: Count


class LoadSource(Record, frozen=True, array_like=True, tag="load"):
    """The source of samples with the responses to an HTTP load before the first fault.

    `index` is the load's position in the task's list of loads.
    """

    index: Count


class ClientTrafficSource(Record, frozen=True, array_like=True, tag="clients"):
    """The source of samples that count the requests of the service's clients.

    If the sample belongs to a task, these are the requests that raftchaos generates for that task. Otherwise, they are
    the requests that pass through the node's proxies.
    """


class CallTimingSource(Record, frozen=True, array_like=True, tag="calls"):
    """The source of samples that hold nothing but `CallTimings`, and the time at which the node created them."""


class CallTimings(Record, frozen=True, array_like=True):
    """When calls went through a node's proxies, and when the requests that the node sent were in progress."""

    call_log: CallLog | None
    requests: dict[Count, list[RequestPeriod]]
    """The requests of each probe and load. The probes have their indexes as keys, and the loads follow them."""


class HostLoadSource(Record, frozen=True, array_like=True, tag="host"):
    """The source of samples that describe the load of a node's machine. They belong to no task."""


SampleSource = ProbeSource | AssertionSource | LoadSource | ClientTrafficSource | CallTimingSource | HostLoadSource


class HostLoad(Record, frozen=True, array_like=True):
    """The load of a machine during a short period."""

    slowdown: Finite
    """The estimated factor by which a program takes longer than on an idle machine. It is at least 1."""
    loop_lag_ms: Count
    """The delay with which the event loop of raftchaos ran a timer."""


class ProbeSample(Record, frozen=True, array_like=True, gc=False):
    """The result of one execution of a probe, or of one second of traffic."""

    at_ms: Count
    """The time at which the probe started or, for traffic, the end of the second, on the replicated log's clock."""
    counts: tuple[tuple[Count, Count], ...]
    """One pair (total requests, bad requests) for each expectation of the probe.

    A request is *bad* if it failed or was too slow for the expectation. A single execution has (1, 0) if it passed,
    (1, 1) if it failed, and (0, 0) if it could not be run.
    """
    failure: ProbeFailure | None = None
    """Why the probe failed or could not be run; None if it passed. For a load, the last failure in the second."""
    value: Finite | None = None
    """The numeric value of the probe's response, which the conditions of later steps can refer to."""
    duration_ms: Count = 0
    """The response time. For traffic, the longest response time in the second."""
    pending_requests: PendingRequests = _NO_PENDING_REQUESTS
    """For traffic, the requests that were still pending at the end of the second."""
    failed: Count = 0
    """For traffic, the number of failed requests, regardless of the expectations."""
    write_audit: WriteAuditStatus | None = None
    """For a write audit (the check that confirmed writes can still be read), the audit's current status."""
    response_shapes: ResponseBaseline | None = None
    """The shapes of the good HTTP responses, if the node had no baseline yet with which to compare them."""
    call_timings: CallTimings | None = None
    """For a `CallTimingSource`, the timing data."""
    statuses: StatusCounts = NO_STATUS_COUNTS
    """For the traffic through proxies, the HTTP redirects and client errors. `counts` treats them as good."""
    is_extra: bool = False
    """Whether this is an extra check between a probe's regular ones (see `probes.spec.check_schedule`)."""
    host_load: HostLoad | None = None
    """For `HostLoadSource`, the load in the second before `at_ms`."""
    open_connections: Count | None = None
    """For all traffic through a node's proxies, the number of client connections at the end of the second."""
    unexplained_anomalies: Count = 0
    """For an assertion about anomalies, their number since the first fault."""
    metric_reading: MetricReading | None = None
    """For a query of metrics, the times that its value describes, if they are known."""
    service_activity: ServiceActivity | None = None
    """For a `service` probe, what the service did in the second before `at_ms`. None if it could not be observed."""
    body_size: Count | None = None
    """For an HTTP probe that has passed, the length of the last body, unless the probe says what that must hold."""

    @property
    def is_stalled(self) -> bool:
        """Whether no request ended in this second, although some request had been pending for `HUNG_AFTER_SECONDS`."""
        ended_requests, _ = self.counts[0]
        return not ended_requests and self.pending_requests.oldest_age_seconds >= HUNG_AFTER_SECONDS


class TaskSample(Record, frozen=True, array_like=True, gc=False):
    """A sample together with the task and the source that it belongs to."""

    task: str
    """The ID of the task, or an empty string for the traffic through a node's proxies."""
    source: SampleSource
    sample: ProbeSample


class SampleBatch(PeerMessage, frozen=True):
    """The message in which a node sends samples to the leader."""

    incarnation: Count
    """A number that changes whenever the sending node restarts."""
    first_sequence_number: Count
    """The sequence number of the first sample. Numbering restarts at 1 whenever the sender restarts."""
    sample_count: Count
    encoded_samples: bytes
    """The samples, in the order of their sequence numbers. The leader decodes them outside its event loop."""

    @classmethod
    def of(cls, incarnation: int, first_sequence_number: int, samples: tuple[TaskSample, ...]) -> Self:
        """Return the message that carries these samples."""
        return cls(incarnation, first_sequence_number, len(samples), msgspec.msgpack.encode(samples))

    @property
    def last_sequence_number(self) -> int:
        """The sequence number of the last sample."""
        return self.first_sequence_number + self.sample_count - 1

    def decode_samples(self) -> tuple[TaskSample, ...]:
        """Return the samples. Raises `ValueError` if they are invalid."""
        return unpack(self.encoded_samples, tuple[TaskSample, ...])


class SampleAck(PeerMessage, frozen=True):
    """The leader's acknowledgment that it has received a node's samples up to `last_sequence_number`."""

    term: Count
    """The leader's Raft term."""
    incarnation: Count
    """The `incarnation` of the acknowledged `SampleBatch`."""
    last_sequence_number: Count
