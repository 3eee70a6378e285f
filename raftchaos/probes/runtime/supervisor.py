"""Supervises the child processes that run probes and send loads. This module runs in the main process.

Each probe and each load is identified by a key. Loads are sent only while this node holds a lease.

A child process is started when there is work for it, and is replaced if it dies.
"""

from abc import abstractmethod
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from raftchaos.common import limits
from raftchaos.common.records.frames import encode_frame, frame_receiver
from raftchaos.common.records.record import Record
from raftchaos.common.subprocesses import spawn
from raftchaos.common.subprocesses.child import ChildProcess
from raftchaos.common.system.clock import Clock
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.results.response_shapes import ResponseBaseline
from raftchaos.probes.results.write_audit import WriteAuditRequest, WriteAuditStatus
from raftchaos.probes.runtime.ipc import (
    LoadAssignment,
    LoadReport,
    LoadResult,
    ProbeAssignment,
    ProbeReport,
    ProbeResult,
)
from raftchaos.probes.spec.resolved import ResolvedLoad, ResolvedProbe

PROBES_IDLE_TIMEOUT: Final = 60
"""The probe process exits after this long without any probe to run."""
# When it is stopped, a child process has this long to exit before it is killed.
_EXIT_GRACE_SECONDS: Final = 1.0


class OnDemandProcess(ChildProcess):
    """A child process that works on its latest assignment, and is stopped after a minute without work."""

    def __init__(self, name: str, clock: Clock, options: Sequence[str], policy: ProbePolicy) -> None:
        options = [*options, "--link-local"] if policy.allow_link_local else options
        if policy.secret_dir is not None:
            options = [*options, f"--secrets={policy.secret_dir.absolute()}"]
        options = [*options, *(f"--blocked-port={port}" for port in sorted(policy.blocked_ports))]
        command = spawn.python_command("-m", "raftchaos.probes", *options)
        # Each assignment replaces the previous one, so the queue needs to hold only the latest.
        super().__init__(name, command, max_queued=1, environment=spawn.sandbox_environment())
        self._clock = clock
        self._last_needed_at = clock.boot()
        self._baselines: Mapping[str, ResponseBaseline] = {}

    def set_baselines(self, baselines: Mapping[str, ResponseBaseline]) -> None:
        """Replace the baselines with which HTTP responses are compared, by the key of the probe or load."""
        if baselines != self._baselines:
            self._baselines = dict(baselines)
            if (assignment := self._current_assignment()) is not None:
                self._send_assignment(assignment)

    @abstractmethod
    def _current_assignment(self) -> Record | None:
        """Return the assignment for the child process, or None if there is no work."""

    def _send_assignment(self, assignment: Record) -> None:
        """Queue a new assignment, and start the child process if there is work."""
        self._enqueue(encode_frame(assignment))
        if self._current_assignment() is not None:
            self._last_needed_at = self._clock.boot()  # The work may be done before the next tick.
            self._should_run.set()

    # ---- Lifecycle

    def _timeouts(self) -> tuple[int, float]:
        """Return how many seconds the child process may stay silent, and how many it may take to exit."""
        return limits.PROBES_SILENCE_TIMEOUT, _EXIT_GRACE_SECONDS

    def _on_tick(self) -> None:
        now = self._clock.boot()
        if self._current_assignment() is not None:
            self._last_needed_at = now
        if now - self._last_needed_at > PROBES_IDLE_TIMEOUT:
            self._should_run.clear()

    def _on_process_lost(self, reason: str) -> None:
        """Queue the current assignment for a replacement process. If there is no work, prevent the restart."""
        if (assignment := self._current_assignment()) is not None:
            self._enqueue(encode_frame(assignment))
        else:
            self._should_run.clear()


class ProbeProcess(OnDemandProcess):
    """The supervisor of the probe process, which runs each probe immediately and then at its interval.

    No method blocks on the probe process. While that process is dead or frozen, no results arrive. Such a gap does not
    mean that the service has failed.
    """

    def __init__(
        self,
        clock: Clock,
        policy: ProbePolicy,
        on_result: Callable[[ProbeResult], None],
    ) -> None:
        options = [] if policy.plugin_dir is None else [f"--plugins={policy.plugin_dir.absolute()}"]
        super().__init__("probes", clock, options, policy)
        self._on_result = on_result
        self._probes: Mapping[str, ResolvedProbe] = {}

    def set_probes(self, probes: Mapping[str, ResolvedProbe]) -> None:
        """Replace the set of probes. Each result carries its probe's key, and unchanged probes keep their schedule."""
        if probes != self._probes:
            self._probes = dict(probes)
            self._send_assignment(ProbeAssignment(self._probes, self._baselines))

    def prestart(self) -> None:
        """Start the process before the first probe is assigned. The usual idle timeout still applies."""
        self._should_run.set()

    def _current_assignment(self) -> Record | None:
        return ProbeAssignment(self._probes, self._baselines) if self._probes else None

    def _create_receiver(self) -> Callable[[bytes], None]:
        return frame_receiver(ProbeReport, self._on_report, limits.MAX_PROBES_MESSAGE_BYTES)

    def _on_report(self, message: ProbeReport) -> None:
        for result in message.results:
            if result.key in self._probes:  # A check may have been running when its probe was withdrawn.
                self._on_result(result)


class LoadProcess(OnDemandProcess):
    """The supervisor of the load process, which sends loads while this node holds its lease.

    Every lease renewal is forwarded to the load process. That process can therefore stop sending by itself when the
    lease ends, even if the main process is frozen.
    """

    def __init__(self, clock: Clock, policy: ProbePolicy, on_result: Callable[[LoadResult], None]) -> None:
        """Create the supervisor. `on_result` receives the results of each load every second."""
        super().__init__("load", clock, ["--load"], policy)
        self._on_result = on_result
        self._loads: Mapping[str, ResolvedLoad] = {}
        self._audits: Mapping[str, WriteAuditRequest] = {}
        self._lease_end = 0.0
        self.on_audit_report: Callable[[str, WriteAuditStatus], None] = lambda key, report: None
        """Receives a load's key and each new report of its write audit."""

    def set_audits(self, audits: Mapping[str, WriteAuditRequest]) -> None:
        """Replace the write audits with `audits`, which maps the key of each load to its audit."""
        if audits != self._audits:
            self._audits = dict(audits)
            self._send_assignment(self._build_assignment())

    def _build_assignment(self) -> LoadAssignment:
        return LoadAssignment(self._loads, self._lease_end, self._audits, self._baselines)

    def set_loads(self, loads: Mapping[str, ResolvedLoad]) -> None:
        """Replace the set of loads. Each traffic bucket is reported with its load's key."""
        if loads != self._loads:
            self._loads = dict(loads)
            self._send_assignment(self._build_assignment())

    def on_renewed(self, end: float, epoch: int) -> None:
        """Handle a lease renewal: send the new end time to the load process. `epoch` is not used."""
        self._lease_end = end
        if self._loads or self._audits:
            self._send_assignment(self._build_assignment())

    def on_lapsed(self, epoch: int) -> None:
        """Ignore the expiry of the lease, because the load process detects it by itself."""

    def _current_assignment(self) -> Record | None:
        return self._build_assignment() if self._loads or self._audits else None

    def _create_receiver(self) -> Callable[[bytes], None]:
        return frame_receiver(LoadReport, self._on_report, limits.MAX_PROBES_MESSAGE_BYTES)

    def _on_report(self, message: LoadReport) -> None:
        for result in message.results:
            self._on_result(result)
        for key, report in message.audit_reports:
            self.on_audit_report(key, report)
