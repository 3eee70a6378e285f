"""The session through which a scan switches the faults of its proxies, and receives the calls that they saw."""

import asyncio
import contextlib
import logging
from collections.abc import Sequence
from typing import Final, Protocol, Self

from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.errors import ErrorSpec, InvalidDocument, ProxyUnavailable, RaftchaosError, Refused, UsageError
from raftchaos.common.schema.errors import find_null_paths, format_path
from raftchaos.common.schema.fault_type import REDIRECT_PARAMETERS
from raftchaos.common.schema.validator import parse_model_or_raise
from raftchaos.common.system.clock import SystemClock
from raftchaos.common.system.threads import shielded
from raftchaos.proxy.catalog import PROXY_FAULTS, proxy_fault_type
from raftchaos.proxy.spec.fault_parameters import ProxyParameters
from raftchaos.proxy.spec.proxy_spec import encode_for_proxy
from raftchaos.scan.model.trace import Trace, TrialFault, merge_traces
from raftchaos.scan.proxies.local import LocalProxies
from raftchaos.scan.proxies.messages import OPERATION, TrialCommand, TrialReply

MAX_PAUSE_SECONDS: Final = 2 * limits.SCAN_LEASE
"""The longest pause of the scan or its proxy process.

A longer one ends the scan even without an active fault, because the delay would be blamed on the service.
"""
_MAX_REPLIES_PER_EXCHANGE: Final = 32
"""The limit on the replies in one exchange, which must end even if calls arrive faster than they are fetched."""
_RESERVED_PARAMETERS: Final = ("proxy", *REDIRECT_PARAMETERS, "pulse")
"""The parameters that say where and when a fault is active, which the scan decides."""

log = logging.getLogger(__name__)


class ScanEnded(RaftchaosError):
    """The scan has lost its faults or its trace, so it can judge no further trial."""

    spec = ErrorSpec("scan-ended", 409, 4, True, "run the scan again")


class ScanSession(Protocol):
    """The faults and the trace of a scan's dependencies.

    `ProxySession` implements this for the proxies, and other implementations wrap it.
    """

    async def exchange(self, faults: Sequence[TrialFault], sought_values: Sequence[str] = ()) -> Trace:
        """Make exactly these faults active, and return the trace since the previous exchange once they are in effect.

        A fault whose ID is already active keeps its state and the calls that it holds. Any other active fault is
        reverted. Concurrent calls are carried out one after the other.

        Args:
            sought_values: Until the next exchange, a new call that contains one of these gets `has_request_data`.

        Raises:
            ScanEnded: The scan was paused for too long, or its proxy process has failed. Its faults end by themselves.
            UsageError: A fault is invalid, or its proxy does not exist. Nothing has changed.
        """
        ...


class ProxySession:
    """The `ScanSession` of a proxy process.

    This is an asynchronous context manager. It renews the lease on the faults in the background, which needs a
    responsive event loop. On exit it reverts the faults.
    """

    def __init__(self, proxies: LocalProxies) -> None:
        self.end_error: ScanEnded | None = None
        """The reason why the session has ended early, or None."""
        self._proxies = proxies
        self._lock = asyncio.Lock()
        self._renewed_at = SystemClock.boot()
        self._undelivered_traces: list[Trace] = []
        self._encoded_faults: dict[str, tuple[TrialFault, TrialFault]] = {}
        """The faults of the last exchange by ID, as given and as sent. Most exchanges repeat them."""

    async def __aenter__(self) -> Self:
        self._renewal = asyncio.create_task(self._renew_regularly())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._renewal.cancel()
        await asyncio.wait([self._renewal])
        await self.revert_all()

    async def exchange(self, faults: Sequence[TrialFault], sought_values: Sequence[str] = ()) -> Trace:
        """Make exactly these faults active, and return the trace since the previous exchange once they are in effect.

        If the call is cancelled, the faults are still replaced, and the next call returns the trace.
        """
        encoded_faults = self._encode_all(faults)
        await shielded(asyncio.ensure_future(self._replace_faults(encoded_faults, tuple(sought_values))))
        trace = merge_traces(self._undelivered_traces)
        self._undelivered_traces.clear()
        return trace

    async def revert_all(self) -> None:
        """Revert the faults. If any of them has ended too early, `end_error` says so afterwards."""
        with contextlib.suppress(ScanEnded):
            await self.exchange(())

    async def _replace_faults(self, faults: tuple[TrialFault, ...], sought_values: tuple[str, ...]) -> None:
        async with self._lock:
            for _ in range(_MAX_REPLIES_PER_EXCHANGE):
                reply = await self._send(TrialCommand(SystemClock.boot(), faults, sought_values))
                self._undelivered_traces.append(reply.trace)
                if not reply.has_more:
                    return

    async def _renew_regularly(self) -> None:
        """Renew the lease whenever no exchange has done so for a while."""
        with contextlib.suppress(ScanEnded):  # The next exchange raises it again.
            while True:
                remaining_seconds = self._renewed_at + limits.SCAN_RENEWAL_INTERVAL - SystemClock.boot()
                if remaining_seconds > 0:
                    await asyncio.sleep(remaining_seconds)
                else:
                    async with self._lock:
                        await self._send(TrialCommand(SystemClock.boot()))

    async def _send(self, command: TrialCommand) -> TrialReply:
        if self.end_error is not None:
            raise self.end_error
        try:
            reply = await self._proxies.client.call(OPERATION, command, TrialReply)
        except Refused as error:
            raise UsageError(error.message) from None
        except ProxyUnavailable as error:
            log.debug("the proxy process has failed: %s", error)
            self.end_error = ScanEnded("the scan has ended, because its proxy process has exited or does not respond")
            raise self.end_error from error
        for level, text in reply.log_lines:
            # The warnings of a proxy are about connections that fail, which is what a scan is for.
            log.log(level if level >= logging.ERROR else logging.DEBUG, "%s", text)
        pause_seconds = SystemClock.boot() - self._renewed_at
        self._renewed_at = command.sent_at
        if reply.has_expired or pause_seconds > MAX_PAUSE_SECONDS:
            self.end_error = ScanEnded(
                f"the scan has ended, because it was suspended or the machine was overloaded for {pause_seconds:.0f} s"
            )
            raise self.end_error
        return reply

    def _encode_all(self, faults: Sequence[TrialFault]) -> tuple[TrialFault, ...]:
        """Return the faults with their parameters in the form that the proxy process takes. Raises `UsageError`."""
        encoded_faults: dict[str, tuple[TrialFault, TrialFault]] = {}
        for fault in faults:
            if fault.id in encoded_faults:
                raise UsageError(f"two faults have the id {fault.id!r}")
            given, encoded = self._encoded_faults.get(fault.id, (None, fault))
            encoded_faults[fault.id] = (fault, encoded if given == fault else self._encode(fault))
        self._encoded_faults = encoded_faults
        return tuple(encoded for _, encoded in encoded_faults.values())

    def _encode(self, fault: TrialFault) -> TrialFault:
        parameters = parse_trial_fault(fault)
        proxy = self._proxies.find(fault.proxy)
        if parameters.needs_issued_certificate and not (proxy and proxy.generated_certificate):
            raise UsageError(f"the fault {fault.id!r} needs a proxy whose certificate the scan has issued")
        return replace(fault, parameters=encode_for_proxy(parameters))


def parse_trial_fault(fault: TrialFault) -> ProxyParameters:
    """Return the parameters of a fault as an object. They follow the same rules as those in an experiment.

    Raises:
        UsageError: The type is not that of a proxy fault, or the parameters are invalid.
    """
    if fault.type not in PROXY_FAULTS:
        raise UsageError(
            f"the fault {fault.id!r} has the type {fault.type!r}, expected one of {', '.join(PROXY_FAULTS)}"
        )
    for name in _RESERVED_PARAMETERS:
        if name in fault.parameters:
            raise UsageError(f"the fault {fault.id!r} has the parameter {name}, which is not allowed in a scan")
    if null_path := next(find_null_paths(fault.parameters, ()), None):
        raise UsageError(f"the fault {fault.id!r} has null for {format_path(null_path)}", hint="leave that out")
    try:
        return parse_model_or_raise(proxy_fault_type(fault.type).parameters, fault.parameters)
    except InvalidDocument as error:
        raise UsageError(f"the fault {fault.id!r} is invalid: {error.message}", details=error.details) from None
