"""The main loop of the load process: runs the assigned loads and reports their statistics every second.

Loads are sent only while this machine holds a lease. An assignment from the main process lists all loads and audits to
run; a load or audit that is no longer listed is *withdrawn*.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Mapping
from typing import Final

from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.common.system.clock import SystemClock
from raftchaos.measurements.call_log import RequestPeriod, merge_periods
from raftchaos.measurements.failure_counts import FailureCounts, merge_failure_counts
from raftchaos.measurements.probe_failures import ProbeFailure
from raftchaos.measurements.traffic_bucket import LOAD, PendingRequests, TrafficBucket, endpoint_of_load
from raftchaos.probes.access.interface import ProbeAccess
from raftchaos.probes.http.response_checks import ResponseChecker
from raftchaos.probes.load.generator import LoadGenerator, RequestResult
from raftchaos.probes.results.write_audit import WriteAuditRequest
from raftchaos.probes.runtime.ipc import LoadAssignment, LoadReport, LoadResult, MainProcessChannel
from raftchaos.probes.spec.resolved import ResolvedLoad
from raftchaos.probes.write_audit.recorder import WriteAuditRecorder

log = logging.getLogger(__name__)

_MAX_GAP_IN_PERIOD_MS: Final = 10
"""Requests that are at most this far apart are reported as one period, so a second has about 100 periods at most."""


class _RunningLoad:
    """A running load, and the statistics of its requests in the current second."""

    def __init__(
        self,
        key: str,
        load: ResolvedLoad,
        access: ProbeAccess,
        has_lease: Callable[[], bool],
        audit: WriteAuditRecorder | None,
    ) -> None:
        self.key = key
        self.load = load
        self.stop = asyncio.Event()
        self.response_checker = ResponseChecker() if audit is None else audit.response_checker
        self._generator = LoadGenerator(
            load.parameters,
            self._record_result,
            access=access,
            has_lease=has_lease,
            writer=audit,
            key=key,
            response_checker=self.response_checker,
        )
        self._request_count = 0
        self._failure_count = 0
        self._last_failure: ProbeFailure | None = None
        self._latencies = LogHistogram()
        self._request_periods: list[RequestPeriod] = []
        self._failures: FailureCounts = ()
        self._logged_reasons: set[ProbeFailure] = set()
        self.task = asyncio.create_task(self._generator.run(self.stop))

    def _record_result(self, result: RequestResult) -> None:
        ended_at = SystemClock.boot()
        seconds = max(0.0, time.monotonic() - result.scheduled_at)
        self._request_periods.append(RequestPeriod.of_request(ended_at, seconds, failed=result.failure is not None))
        self._request_count += 1
        if result.failure is not None:
            self._failure_count += 1
            self._last_failure = result.failure
            self._failures = merge_failure_counts(self._failures, ((result.failure, 1),))
        if result.has_response:
            self._latencies.add(1000 * result.latency_seconds)

    def flush_result(self, start_time: int) -> LoadResult:
        """Return the results of the second that began at `start_time`, and reset the counters."""
        endpoint = endpoint_of_load(self.load.name)
        counts = (self._request_count, self._failure_count)
        bucket = TrafficBucket(
            start_time,
            counts={"type": {LOAD: counts}, "endpoint": {endpoint: counts}},
            latencies={endpoint: self._latencies},
            waiting=PendingRequests.from_ages(self._generator.open_request_ages()),
            request_periods=merge_periods(self._request_periods, _MAX_GAP_IN_PERIOD_MS),
            failures=self._failures,
        )
        shapes = self.response_checker.take_new_shapes()
        unsent_reason = self._generator.take_unsent_reason()
        failure = self._last_failure if self._request_count else unsent_reason
        result = LoadResult(self.key, bucket.encode(), failure, shapes or None)
        self._request_periods = []
        self._failures = ()
        self._request_count = 0
        self._failure_count = 0
        self._last_failure = None
        self._latencies = LogHistogram()
        for reason in self._generator.unsent_counts.keys() - self._logged_reasons:
            self._logged_reasons.add(reason)
            log.warning("requests of the load %s were not sent: %s", self.load.name, reason.code)
        return result


class LoadRunner:
    """Runs the assigned loads. A load that is withdrawn ends when its last request has ended."""

    def __init__(self, access: ProbeAccess) -> None:
        self._access = access
        self._lease_end = 0.0
        self._assigned_loads: dict[str, _RunningLoad] = {}
        self._running_loads: list[_RunningLoad] = []
        """The assigned loads, and the withdrawn loads that still have open requests."""
        self._audits: dict[str, tuple[WriteAuditRecorder, asyncio.Task[None]]] = {}
        self._withdrawn_audits: list[tuple[str, asyncio.Task[None]]] = []
        """The load key and asyncio task of each withdrawn audit. A task is cancelled once its load has finished."""

    def assign(self, message: LoadAssignment) -> None:
        """Start and stop loads and write audits to match an assignment from the main process."""
        self._lease_end = message.lease_end
        # A load whose `audit` parameter is set needs a write audit, and does not start until that audit is assigned.
        loads = {
            key: load for key, load in message.loads.items() if load.parameters.audit is None or key in message.audits
        }
        self._update_audits(message.audits)
        for key, running_load in list(self._assigned_loads.items()):
            if loads.get(key) != running_load.load:
                running_load.stop.set()
                del self._assigned_loads[key]
        for key in loads.keys() - self._assigned_loads.keys():
            audit = None
            if key in self._audits:
                audit, _ = self._audits[key]
            self._assigned_loads[key] = _RunningLoad(key, loads[key], self._access, self._has_lease, audit)
            self._running_loads.append(self._assigned_loads[key])
        for running_load in self._running_loads:
            running_load.response_checker.baseline = message.baselines.get(running_load.key)

    def _update_audits(self, assignments: Mapping[str, WriteAuditRequest]) -> None:
        for key in self._audits.keys() - assignments.keys():
            _, task = self._audits.pop(key)
            self._withdrawn_audits.append((key, task))
        for key, audit_request in assignments.items():
            if key not in self._audits:
                audit = WriteAuditRecorder(audit_request, self._access, self._has_lease, key)
                self._audits[key] = audit, asyncio.create_task(audit.run())
            audit, _ = self._audits[key]
            audit.update(audit_request)

    def collect_report(self) -> LoadReport:
        """Return the report for the second that has just ended, and remove the loads that have finished."""
        start_time = round(time.time()) - 1
        finished_loads = [load for load in self._running_loads if load.task.done()]
        results = tuple(load.flush_result(start_time) for load in self._running_loads)
        self._running_loads = [load for load in self._running_loads if load not in finished_loads]
        for finished_load in finished_loads:
            # A load that finished while it was still assigned has crashed. The next assignment restarts it.
            if self._assigned_loads.get(finished_load.key) is finished_load:
                log.error(
                    "the load %s failed and is being restarted",
                    finished_load.load.name,
                    exc_info=finished_load.task.exception(),
                )
                del self._assigned_loads[finished_load.key]
        draining_keys = {load.key for load in self._running_loads if load.stop.is_set()}
        for key, task in self._withdrawn_audits:
            if key not in draining_keys:
                task.cancel()
        self._withdrawn_audits = [(key, task) for key, task in self._withdrawn_audits if key in draining_keys]
        audit_reports = ((key, audit.take_report()) for key, (audit, _) in self._audits.items())
        return LoadReport(results, tuple((key, report) for key, report in audit_reports if report is not None))

    def _has_lease(self) -> bool:
        return SystemClock.boot() < self._lease_end


async def send_loads(channel: MainProcessChannel, access: ProbeAccess) -> None:
    """Send the loads that the main process assigns, until it disconnects."""
    runner = LoadRunner(access)
    await channel.serve(LoadAssignment, runner.assign, runner.collect_report)
