"""A service of a Docker Compose project as the subject of a scan. It has the interface of `ScannedCommand`."""

import asyncio
import contextlib
import dataclasses
import logging
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from pathlib import Path
from signal import Signals
from typing import Final, Self

from yarl import URL

from raftchaos.capture.compose.docker import DockerFailed
from raftchaos.capture.compose.options import ComposeStep
from raftchaos.capture.compose.project import Project
from raftchaos.capture.compose.replacement import DEFAULT_GRACE_SECONDS
from raftchaos.capture.compose.session import ComposeCapture
from raftchaos.capture.compose.supervision import SidecarFailed
from raftchaos.capture.compose.volumes import VolumePolicy
from raftchaos.capture.proxies import ProxyProvider
from raftchaos.capture.traffic_relay import TrafficRelay
from raftchaos.capture.untouched import LeftOutService
from raftchaos.common.network.container_engine import COMPOSE_PROJECT_LABEL
from raftchaos.scan.inputs.plan import ScanNotice, ScanNotStarted, ScanPlan
from raftchaos.scan.model.cases import Gap, ScanStopped
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.model.trace import Trace, TrialFault
from raftchaos.scan.proxies.session import ScanSession
from raftchaos.scan.secrets.env_files import secrets_in_env_files
from raftchaos.scan.secrets.redaction import secrets_in, secrets_in_command
from raftchaos.scan.targets import ports
from raftchaos.scan.targets.process import LoggedProgram, ScannedCommand, pause_within_lease

_STOP_GRACE_SECONDS: Final = 1
_LISTEN_POLL_SECONDS: Final = 0.05

log = logging.getLogger(__name__)


class ComposeService(LoggedProgram):
    """The copies of a Compose service and of its workers.

    Like the processes of one command, they start and stop together, and the exit of any of them is an exit of the
    whole. Only the service gets the signals of a trial. Once a sidecar or the engine has failed, the methods raise
    `ScanStopped`.
    """

    is_captured = True

    def __init__(
        self,
        proxies: ProxyProvider,
        project: Project,
        plan: ScanPlan,
        on_notice: Callable[[ScanNotice], None],
        traffic: TrafficRelay | None = None,
    ) -> None:
        def on_event(event: object) -> None:
            if isinstance(event, ComposeStep):
                on_notice(event)

        super().__init__((), f"the service {project.options.service}")
        self.capture = ComposeCapture(
            proxies, project, plan.hosts, plan.ca_files, on_event, VolumePolicy.REMOVE, traffic
        )
        self._has_started = False
        self._warns_of_worker_exit = False
        self._project_variables: dict[str, str] = {}

    async def _acquire_resources(self, cleanup: contextlib.AsyncExitStack) -> None:
        self._project_variables = await self.capture.project.variables()
        await cleanup.enter_async_context(self.capture.running(checks_health=False))
        settings = [copy.settings for copy in self.capture.copies.values()]
        self.arguments = tuple(word for entry in settings for word in (entry.path, *entry.args))

    async def __aexit__(self, *exception: object) -> None:
        """Restore the project. If the sidecar has kept the scan from starting, raise `SidecarFailed` instead."""
        try:
            if isinstance(exception[1], ScanStopped | ScanNotStarted):
                await self.capture.verify()
        finally:
            with contextlib.suppress(ScanStopped):  # The watchdog removes a copy that cannot be stopped.
                await super().__aexit__()

    def with_stop_settings(self, plan: ScanPlan) -> ScanSettings:
        """Return the settings with the service's own stop signal and grace period, unless the user has chosen any."""
        config = self.capture.copy.settings.config
        settings = plan.settings
        if not plan.has_stop_signal:
            signals = {name: number for number in Signals for name in (number.name, f"SIG{number.value}")}
            stop_signal = signals.get("SIG" + config.stop_signal.upper().removeprefix("SIG"), Signals.SIGTERM)
            settings = dataclasses.replace(settings, stop_signal=stop_signal)
        if not plan.has_stop_grace_period:
            seconds = DEFAULT_GRACE_SECONDS if config.stop_timeout is None else config.stop_timeout
            settings = dataclasses.replace(settings, stop_grace_seconds=float(seconds))
        return settings

    def environments(self) -> list[Mapping[str, str]]:
        """Return the variables of the service, and those of each of its workers."""
        return [container.settings.config.environment for container in self.capture.copies.values()]

    def secrets(self) -> list[str]:
        """Return the credentials in the command, the env files and the variables of all services, and the `secrets`."""
        copy = self.capture.copy.settings
        texts = secrets_in(self._project_variables) + secrets_in_command(self.arguments)
        for container in self.capture.copies.values():
            texts += secrets_in(container.settings.config.environment)
        texts += secrets_in_env_files(Path(copy.label(f"{COMPOSE_PROJECT_LABEL}.working_dir")))
        for definition in self.capture.project.services.values():  # Compose has merged `env_file` into these.
            texts += secrets_in({name: value for name, value in definition.get("environment", {}).items() if value})
        for secret in self.capture.project.model.get("secrets", {}).values():
            file = Path(secret.get("file", ""))
            if os.path.isfile(file) and os.access(file, os.R_OK):
                texts.append(file.read_text(errors="replace"))
            texts.append(self._project_variables.get(secret.get("environment", ""), ""))
        return texts

    @contextlib.contextmanager
    def _stopping_scan_on_failure(self) -> Iterator[None]:
        try:
            self.capture.supervision.check()
            yield
        except (DockerFailed, SidecarFailed) as error:
            self.capture.supervision.fail(error.message)
            raise ScanStopped(Gap.SIDECAR_FAILED) from None

    async def verify(self) -> None:
        """Raise `ScanStopped` unless the sidecar has worked until now."""
        with self._stopping_scan_on_failure():
            await self.capture.verify()

    async def entry_ports(self) -> set[int]:
        """Return the ports of this machine through which a client reaches the service, also by way of another one.

        Services that depend on it may only start with it, so call this after `start`.
        """
        with self._stopping_scan_on_failure():
            return await self.capture.entry_ports()

    async def left_out_services(self) -> tuple[LeftOutService, ...]:
        """Return the other running services that use one of the dependencies, as far as that can still be told."""
        if self.capture.supervision.failure.done():
            return ()
        try:
            return await self.capture.left_out_services()
        except DockerFailed as error:
            log.warning("Could not check whether other services use the same dependencies: %s", error.output)
            return ()

    async def start(self) -> Self:
        if not self._has_started:  # An error here is one of the project, such as a command that does not exist.
            self._has_started = True
            await self.capture.start(self._log)
        else:
            await self.stop()
            with self._stopping_scan_on_failure():
                await self.capture.start(self._log)
        self._warns_of_worker_exit = True
        if self.on_started is not None:
            await self.on_started()
        return self

    async def wait(self) -> int:
        """Wait until the service or a worker has exited, and return its exit code."""
        waits = [asyncio.ensure_future(copy.wait()) for copy in self.capture.copies.values()]
        try:
            ended, _ = await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
            return ended.pop().result()
        finally:
            for wait in waits:
                wait.cancel()
            await asyncio.gather(*waits, return_exceptions=True)

    async def start_and_wait_for[T](self, work: Callable[[], Awaitable[T]]) -> T | None:
        result = await super().start_and_wait_for(work)
        await self.verify()
        return result

    def exit_code(self) -> int | None:
        for service, copy in self.capture.copies.items():
            if (code := copy.exit_code()) is not None:
                if copy is not self.capture.copy and self._warns_of_worker_exit:
                    self._warns_of_worker_exit = False
                    log.warning("The worker %s has exited, which counts as an exit of %s.", service, self.subject)
                return code
        return None

    async def signal(self, number: Signals) -> None:
        self.on_stopping()
        with self._stopping_scan_on_failure():
            await self.capture.copy.signal(number.name)

    async def has_ended(self) -> bool:
        return self.capture.copy.exit_code() is not None

    async def stop(self) -> None:
        self.on_stopping()
        self._warns_of_worker_exit = False
        with self._stopping_scan_on_failure():
            copy = self.capture.copy
            # A service with a grace period may need it to leave the user's volumes in order.
            await copy.stop(None if copy.settings.config.stop_timeout else _STOP_GRACE_SECONDS)
            # A worker gets its full grace period, as in a deployment. Otherwise the scan itself would lose a job.
            for worker in self.capture.project.options.workers:
                await self.capture.copies[worker].stop()

    async def kill(self) -> None:
        await self.signal(Signals.SIGKILL)
        await self.stop()

    @contextlib.asynccontextmanager
    async def frozen(self) -> AsyncIterator[None]:
        with self._stopping_scan_on_failure(), pause_within_lease(self.capture.announce_pause):
            async with self.capture.copy.paused():
                yield

    async def command_lines(self) -> list[list[str]]:
        with self._stopping_scan_on_failure():
            return await self.capture.copy.command_lines()

    async def is_listening(self, origins: Sequence[str]) -> bool:
        with self._stopping_scan_on_failure():
            are_open = [await self.capture.is_listening(URL(origin).port or 0) for origin in origins]
        return all(are_open) and await ports.is_listening(origins)

    async def wait_until_listening(self, origins: Sequence[str], deadline: float) -> str | None:
        for origin in origins:
            while not await self.is_listening([origin]):
                if time.monotonic() >= deadline:
                    return origin
                await asyncio.sleep(_LISTEN_POLL_SECONDS)
        return None


ScannedProgram = ScannedCommand | ComposeService


class RelayedSession:
    """A `ScanSession` for a Compose service.

    Before an exchange returns, the sidecar has started or stopped refusing connections, as the faults demand.
    """

    def __init__(self, session: ScanSession, service: ComposeService) -> None:
        self._session = session
        self._capture = service.capture
        self._service = service

    async def verify(self) -> None:
        await self._service.verify()

    async def exchange(self, faults: Sequence[TrialFault], sought_values: Sequence[str] = ()) -> Trace:
        trace = await self._session.exchange(faults, sought_values)
        with contextlib.suppress(SidecarFailed):  # The faults must still be reverted. `verify` reports the failure.
            await self._capture.router.apply_refusals()
        return trace
