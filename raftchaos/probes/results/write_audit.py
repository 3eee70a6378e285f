"""The data of a write audit, which checks that a service does not lose, duplicate or reorder confirmed writes.

A load writes numbered records, and notes in a `WriteLog` when each was sent and confirmed. After the faults, the log is
compared with the numbers in the service's store. This module performs no I/O.
"""

import math
from array import array
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.records.record import Count, Finite, Record
from raftchaos.measurements.probe_failures import ProbeFailure
from raftchaos.probes.spec.load_parameters import LoadParameters

_MAX_REPORTED_RANGES: Final = 2


class WriteAuditRequest(Record, frozen=True):
    """The instruction for a node to audit the writes of a load."""

    load_parameters: LoadParameters
    """The requests that the load sends."""
    sender_count: Count
    """The number of nodes that share the load."""
    is_due: bool
    """Whether the faults have ended, so that the comparison can begin."""
    read_timeout_seconds: Finite
    """How long the node keeps trying to read the store."""
    recovery_seconds: Finite = 0.0
    """How long after the faults the store may be unable to accept writes, or to make them visible."""
    task: str = ""
    """The task whose writes are audited. A load that outlasts a task begins a new *round* when this changes."""
    follows_jobs: bool = False
    """Whether each write is a job, which is read back as soon as it may be done, and not only after the faults."""


class WriteSummary(Record, frozen=True, array_like=True):
    """A compact description of a set of writes, such as all lost writes."""

    count: Count = 0
    sequence_ranges: Annotated[tuple[tuple[Count, Count], ...], Meta(max_length=_MAX_REPORTED_RANGES)] = ()
    """The writes' sequence numbers as inclusive (first, last) ranges. Only the first few ranges are kept."""
    first_ms: Count = 0
    """The time from the opening of the write log until the first of these writes was sent."""
    last_ms: Count = 0
    """The time from the opening of the write log until the last of these writes was sent."""


class WriteAuditFindings(Record, frozen=True, array_like=True):
    """The differences between a write log and the store."""

    lost: WriteSummary
    """The writes that were confirmed but are missing."""
    duplicated: WriteSummary
    """The writes that are stored more than once."""
    out_of_order: WriteSummary
    """The writes that are stored too late.

    Write A is too late if it is stored after write B, although A was confirmed before B was sent.
    """
    unconfirmed: WriteSummary
    """The writes that were never confirmed to the client but are stored nevertheless."""


class WriteAuditStatus(Record, frozen=True, array_like=True):
    """A node's report on a write log.

    A report is sent when the first write is confirmed, whenever `failure` changes, and when the writes are verified. An
    audit that follows jobs also reports every second. The counts begin with the round. In the final report, `confirmed`
    and `failed` count the verified writes instead, which include those that the previous round has left over.
    """

    log_name: Annotated[str, Meta(max_length=limits.MAX_NAME_LENGTH)]
    """The name of the write log. The records that the load writes to the store have this name as a prefix.

    A restarted process uses a new name.
    """
    age_ms: Count
    """The time since the write log was opened."""
    sender_count: Count
    """The largest number of nodes that have shared the load at any one time."""
    confirmed: Count = 0
    """The number of confirmed writes."""
    failed: Count = 0
    """The number of writes that were not confirmed."""
    is_final: bool = False
    """Whether this is the report of the verification. Later ones only tell how the jobs go on."""
    findings: WriteAuditFindings | None = None
    failure: ProbeFailure | None = None
    """The reason why no write of the round has been confirmed yet.

    In the final report, it is instead the reason why the findings are missing or incomplete.
    """
    done: Count = 0
    """The number of confirmed writes that have been read back so far. For jobs, that means that they are done."""
    oldest_waiting_ms: Count = 0
    """For how long the oldest confirmed write has been waiting to be read back."""
    waiting: Count = 0
    """The number of confirmed writes that are waiting to be read back, including a backlog from earlier rounds."""
    last_done_age_ms: Count | None = None
    """The shortest time within which a job is known to have finished, or None if none has in any round."""
    read_status: Count = 0
    """The HTTP status of the latest read of a job, or 0 if there is none."""
    read_failure: ProbeFailure | None = None
    """The reason why the latest read of a job has failed."""
    task: str = ""
    """The `task` of the round. A report may still be on its way when the next round begins."""


class WriteLog:
    """The times at which each write of a load was sent and confirmed.

    Times are seconds since the log was opened, and writes are numbered from 1. An unconfirmed write has an infinite
    confirmation time.
    """

    def __init__(self) -> None:
        self._sent_at = array("d")
        self._confirmed_at = array("d")
        self._in_flight: set[int] = set()
        self.last_number = 0
        """The number of the latest write. Only the first `limits.MAX_AUDITED_WRITES` writes are recorded."""

    def begin_write(self, now: float) -> int:
        """Record that a write is being sent, and return its number."""
        self.last_number += 1
        if self.last_number <= limits.MAX_AUDITED_WRITES:
            self._sent_at.append(now)
            self._confirmed_at.append(math.inf)
            self._in_flight.add(self.last_number)
        return self.last_number

    def end_write(self, number: int, now: float, *, confirmed: bool) -> None:
        """Record that a write was confirmed or has failed."""
        self._in_flight.discard(number)
        if confirmed and number <= len(self._confirmed_at):
            self._confirmed_at[number - 1] = now

    def all_ended(self, last_number: int) -> bool:
        """Return whether all writes up to `last_number` have ended."""
        return all(number > last_number for number in self._in_flight)

    def is_confirmed(self, number: int) -> bool:
        """Return whether a recorded write was confirmed."""
        return self._confirmed_at[number - 1] < math.inf

    def count_confirmed(self, last_number: int, first_number: int = 1) -> int:
        """Return how many of the writes from `first_number` to `last_number` were confirmed."""
        times = self._confirmed_at[first_number - 1 : last_number]
        return len(times) - times.count(math.inf)

    def compare(
        self, stored_numbers: Iterable[int], last_number: int, *, ordered: bool, first_number: int = 1
    ) -> WriteAuditFindings:
        """Compare the log with the contents of the store.

        The order is checked against real time, as in linearizability: concurrent writes may be stored in any order, and
        a failed write may take effect at any time.

        Args:
            stored_numbers: The sequence numbers of the records in the store. A duplicated record appears repeatedly.
            last_number: The last write to compare. All writes up to it must have ended.
            ordered: Whether `stored_numbers` are in the order in which the store wrote them.
            first_number: The first write to compare.
        """
        last_number = min(last_number, len(self._sent_at))
        copy_counts = Counter(number for number in stored_numbers if first_number <= number <= last_number)
        out_of_order = []
        if ordered:
            latest_sent_at = -math.inf
            # A `Counter` preserves insertion order, so the numbers come in the order of their first occurrence.
            for number in copy_counts:
                if self._confirmed_at[number - 1] < latest_sent_at:
                    out_of_order.append(number)
                latest_sent_at = max(latest_sent_at, self._sent_at[number - 1])
        confirmed_numbers = filter(self.is_confirmed, range(first_number, last_number + 1))
        return WriteAuditFindings(
            lost=self._summarize([number for number in confirmed_numbers if number not in copy_counts]),
            duplicated=self._summarize(sorted(number for number, count in copy_counts.items() if count > 1)),
            out_of_order=self._summarize(sorted(out_of_order)),
            unconfirmed=self._summarize(
                sorted(number for number in copy_counts if self._confirmed_at[number - 1] == math.inf)
            ),
        )

    def _summarize(self, numbers: Sequence[int]) -> WriteSummary:
        if not numbers:
            return WriteSummary()
        ranges = [(numbers[0], numbers[0])]
        for number in numbers[1:]:
            range_start, range_end = ranges[-1]
            if number == range_end + 1:
                ranges[-1] = range_start, number
            elif len(ranges) < _MAX_REPORTED_RANGES:
                ranges.append((number, number))
            else:
                break
        first_ms = int(1000 * self._sent_at[numbers[0] - 1])
        last_ms = int(1000 * self._sent_at[numbers[-1] - 1])
        return WriteSummary(len(numbers), tuple(ranges), first_ms, last_ms)
