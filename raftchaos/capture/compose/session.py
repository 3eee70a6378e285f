"""`ComposeCapture`, which replaces Compose services by copies whose connections go through the local proxies."""

import asyncio
import contextlib
import dataclasses
import functools
import json
import logging
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from pathlib import Path
from typing import IO, Final

from raftchaos.capture import policy
from raftchaos.capture.compose import trust
from raftchaos.capture.compose.container import ServiceContainer
from raftchaos.capture.compose.docker import Container
from raftchaos.capture.compose.left_out import find_left_out_services
from raftchaos.capture.compose.options import ComposeOptions, ComposeStep
from raftchaos.capture.compose.placeholders import start_placeholders
from raftchaos.capture.compose.project import Json, Project, wait_for_condition
from raftchaos.capture.compose.replacement import Additions, Replacement, merge_models
from raftchaos.capture.compose.router import Router
from raftchaos.capture.compose.sidecar_client import SidecarClient, check_sidecar, sidecar_command, sidecar_image
from raftchaos.capture.compose.supervision import Supervision
from raftchaos.capture.compose.volumes import VolumePolicy
from raftchaos.capture.compose.watchdog import Watchdog
from raftchaos.capture.hosts import HostPattern
from raftchaos.capture.https import HttpsPlan
from raftchaos.capture.listeners import is_local_host
from raftchaos.capture.process import ProcessOptions
from raftchaos.capture.proxies import ProxyProvider
from raftchaos.capture.router import CapturedDependency, CaptureEvent
from raftchaos.capture.traffic_relay import TrafficRelay
from raftchaos.capture.untouched import LeftOutService, UntouchedDestination
from raftchaos.common.errors import UsageError
from raftchaos.common.network.address import UNIX_PREFIX, is_loopback, parse_address
from raftchaos.common.system.portability import raise_open_file_limit

_KEYS_THAT_COMPOSE_APPLIES_AT_START: Final = frozenset({"secrets", "configs", "post_start"})
_HOOK_KEYS: Final = frozenset({"post_start", "pre_stop"})
_RESTART_PAUSE_SECONDS: Final = 0.5
_CLIENT_CHECK_SECONDS: Final = 1.0
_PORT_WAIT_SECONDS: Final = 60.0
"""The time for a database to set up a new volume. The copy then starts anyway, since a port may never open."""

log = logging.getLogger(__name__)


class ComposeCapture:
    """A captured service and its workers. The copies are available within `running`.

    Args:
        proxies: The provider of the proxies, which must outlast the capture.
        hosts: The destinations outside the project that get faults, as for `Capture`.
        ca_files: The CA bundles on this machine that the service uses for them.
        on_event: Receives each new dependency, each new untouched destination, and each step that may take long.
        volume_policy: What becomes of the volumes that are created to start the project.
        traffic: Relays the connections to other machines that get no faults. Without it, they are direct.

    Raises:
        UsageError: One of the hosts is invalid, or the peer is on another machine.
    """

    def __init__(
        self,
        proxies: ProxyProvider,
        project: Project,
        hosts: Sequence[str],
        ca_files: Sequence[Path],
        on_event: Callable[[CaptureEvent | ComposeStep], None],
        volume_policy: VolumePolicy,
        traffic: TrafficRelay | None = None,
    ) -> None:
        if any(host.startswith(UNIX_PREFIX) for host in hosts):
            raise UsageError("a Unix socket in a container cannot get faults", hint="let the service connect over TCP")
        if proxies.peer_address is not None:
            peer_host, _ = parse_address(proxies.peer_address)
            if not is_loopback(peer_host) and not is_local_host(peer_host):
                raise UsageError(f"--compose needs a peer on this machine, found {peer_host}", hint="leave out --peer")
        self.project = project
        self.supervision = Supervision()
        self.copies: dict[str, ServiceContainer] = {}
        """The copies by the names of their services, beginning with the chosen one."""
        self.customize: Callable[[str, Path, Mapping[str, str]], Additions] = lambda *_: Additions()
        """Returns additions to a copy, given the name of its service, a private folder and the service's variables."""
        self._proxies = proxies
        self._docker = project.engine.docker
        self._ca_files = ca_files
        self._on_event = on_event
        self._watchdog = Watchdog(project, volume_policy)
        self._sidecars = {name: SidecarClient(project.engine, self.supervision) for name in project.options.services}
        patterns = list(map(HostPattern.parse, hosts))
        self.router = Router(project, list(self._sidecars.values()), proxies, patterns, on_event, traffic)
        self.router.https = HttpsPlan.create(patterns, (), {}, ProcessOptions(ca_files=ca_files))
        self._unstarted_dependents: set[str] = set()
        """The services that wait for a copy, if the project is being started. They include other copies."""
        self._model = b""
        self._variable_options: list[str] = []

    @property
    def copy(self) -> ServiceContainer:
        """The copy of the chosen service."""
        return self.copies[self.project.options.service]

    @property
    def dependencies(self) -> tuple[CapturedDependency, ...]:
        """The dependencies to which the service has connected, in the order of their first connections."""
        return tuple(self.router.dependencies.values())

    @property
    def untouched_destinations(self) -> tuple[UntouchedDestination, ...]:
        """The destinations whose connections got no proxy."""
        return self.router.untouched.destinations()

    @contextlib.asynccontextmanager
    async def running(self, *, checks_health: bool) -> AsyncIterator[None]:
        """Replace the services during a block, in which `start` starts the copies. The project is started if necessary.

        Args:
            checks_health: Whether the copy has its health check even if no other service waits for that.

        Raises:
            HostEnvironmentError: The engine cannot run the sidecar, or one of its commands has failed.
            UsageError: The service runs with other settings than its files give.
            Conflict: The project is already captured.
        """
        if self.router.https.hosts and not self.project.engine.is_local:
            raise UsageError(
                "a container on another machine cannot be made to trust the proxies for HTTPS",
                hint="give --allow-host a port other than 443, or use a local engine",
            )
        if await self._docker.image_config(sidecar_image()) is None:
            self._on_event(ComposeStep.PULLING_IMAGE)
        await check_sidecar(self._docker)
        raise_open_file_limit()  # Each relayed connection has a socket in this process.
        async with contextlib.AsyncExitStack() as stack:
            await stack.enter_async_context(self._watchdog.guarding())
            await stack.enter_async_context(self.supervision.running(self._watchdog.send_heartbeats()))
            was_running = await _take_project(self.project, self._watchdog, self._on_event)
            views = self.project.per_service()
            if not was_running:
                self._unstarted_dependents = {name for view in views for name in view.dependents()}
                others = self.project.services.keys() - self._unstarted_dependents - self._sidecars.keys()
                await self.project.up(others, "--detach")
                await self.project.wait_for_dependencies(others)
            containers = await self.project.containers()
            replacements = [Replacement(self._watchdog.record.replacement, view, containers) for view in views]
            stopped = {name for view in views for name in view.stopped_dependencies(containers)}
            for name in sorted(stopped - self._sidecars.keys() - self._unstarted_dependents):
                log.warning("The dependency %s is not running, so it gets no faults.", name)
            await self._create(replacements, checks_health=checks_health)
            await self._replace_originals(replacements, stack)
            await stack.enter_async_context(self.router.running(self.supervision))
            await stack.enter_async_context(self.supervision.running(self._check_clients_regularly()))
            if not was_running:
                await self._wait_for_ports()
            for copy in self.copies.values():
                stack.push_async_callback(copy.close)
            stack.callback(self._on_event, ComposeStep.RESTORING_PROJECT)
            yield

    async def _replace_originals(self, replacements: Sequence[Replacement], stack: contextlib.AsyncExitStack) -> None:
        """Stop the originals and start the sidecars, one service at a time, so that each keeps its address."""
        running = [replacement for replacement in replacements if replacement.original.state.running]
        if running:
            self._on_event(ComposeStep.STOPPING_SERVICE)
        for replacement in running:
            await start_placeholders(replacement)
        for replacement in replacements:
            if replacement.running_originals:
                await self._watchdog.stop_containers(replacement.running_originals)
            sidecar = self._sidecars[replacement.service]
            dial = functools.partial(self.router.dial, sidecar)
            await stack.enter_async_context(sidecar.running(replacement.sidecar_name, dial))

    async def start(self, output: IO[bytes] | None) -> None:
        """Start the copies in the order of their `depends_on`, and then the services that wait for them."""
        for view in sorted(self.project.per_service(), key=lambda view: -len(view.dependents())):
            service = view.options.service
            await self.copies[service].start(output)
            if self._is_health_awaited(service):
                await wait_for_condition(self._docker, self.copies[service].settings.id, service, "service_healthy")
        if others := self._unstarted_dependents - self.copies.keys():
            await self.project.up(others, "--detach", "--no-deps")
        self._unstarted_dependents = set()

    async def serve(self) -> int:
        """Run the copy with the service's restart policy and this process's output, and return its last exit code."""
        restart, _, max_restarts = self.project.definition.get("restart", "no").partition(":")
        remaining_restarts = float(max_restarts or "inf")
        try:
            while True:
                await self.start(None)
                code = await self.copy.wait()
                if restart == "no" or (restart == "on-failure" and (code == 0 or remaining_restarts == 0)):
                    return code
                remaining_restarts -= 1
                await asyncio.sleep(_RESTART_PAUSE_SECONDS)
        except asyncio.CancelledError:
            await self.copy.stop()
            raise

    def announce_pause(self, lease_end: float | None) -> None:
        """Have the watchdog resume paused copies unless this is called again within a lease. None ends that."""
        self._watchdog.announce_pause(is_paused=lease_end is not None)

    async def verify(self) -> None:
        """Raise `SidecarFailed` unless all connections were relayed, and update `untouched_destinations`."""
        await self.router.collect_untouched()
        for service, sidecar in self._sidecars.items():
            sidecar.check_stall()
            self.copies[service].check_client()

    async def entry_ports(self) -> set[int]:
        """Return the host's ports through which a client reaches the service. Raises `DockerFailed`."""
        published = self._sidecars[self.project.options.service].container.published_ports
        return published.keys() | self.project.entry_ports(await self.project.containers())

    async def left_out_services(self) -> tuple[LeftOutService, ...]:
        """Return the other running services that use one of the dependencies. Raises `DockerFailed`."""
        addresses = {dependency.address for dependency in self.dependencies}
        return await find_left_out_services(self.project, addresses, self._watchdog.record.replacement)

    async def is_listening(self, host_port: int) -> bool:
        """Return whether the copy listens behind a published port, at which Docker itself accepts in any case.

        Any other port may be that of a reverse proxy, so it counts as listening.
        """
        for sidecar in self._sidecars.values():
            if (port := sidecar.container.published_ports.get(host_port)) is not None:
                return port in await sidecar.call("listening_ports")
        return True

    async def _wait_for_ports(self) -> None:
        """Let the dependencies start. Many projects rely on a restart policy for this, which a scan does not apply."""
        deadline = time.monotonic() + _PORT_WAIT_SECONDS
        for service, sidecar in self._sidecars.items():
            for name in self.project.services[service].get("depends_on", ()):
                while await self.router.is_starting(sidecar, name) and time.monotonic() < deadline:  # noqa: ASYNC110
                    await asyncio.sleep(_RESTART_PAUSE_SECONDS)

    async def _check_clients_regularly(self) -> None:
        while True:
            await asyncio.sleep(_CLIENT_CHECK_SECONDS)
            for copy in self.copies.values():
                copy.check_client()

    def _is_health_awaited(self, service: str) -> bool:
        dependencies = (self.project.services[name]["depends_on"] for name in self._unstarted_dependents)
        return "service_healthy" in (entries.get(service, {}).get("condition") for entries in dependencies)

    async def _create(self, replacements: Sequence[Replacement], *, checks_health: bool) -> None:
        model = merge_models([await self._model_of(entry, checks_health=checks_health) for entry in replacements])
        self._variable_options = self.project.variable_options(replacements[0].original)
        self._model = json.dumps(model, ensure_ascii=False).replace("$", "$$").encode()
        await self._compose("create")
        for replacement in replacements:
            (settings,) = await self._docker.inspect(replacement.copy_name)
            words = [*settings.args, *(settings.config.env or ())]
            self.router.verifies_database_tls |= policy.mentions_verified_tls(words)
            if self.router.traffic is not None:
                self.router.traffic.settings[:0] = words
            launch = functools.partial(self._launch, replacement.service)
            self.copies[replacement.service] = ServiceContainer(self._docker, settings, self.supervision, launch)

    async def _model_of(self, replacement: Replacement, *, checks_health: bool) -> Json:
        project = replacement.project
        service = replacement.service
        # As with `docker compose up`, an image that was built anew replaces the one that is running.
        image = project.image_name(service)
        if (config := await self._docker.image_config(image)) is None:
            image = replacement.original.image
            config = replacement.original.config
        environment = config.environment | project.environment
        folder = self._watchdog.folder / f"service-{service}"
        folder.mkdir(exist_ok=True)
        additions = self.customize(service, folder, environment) if project.engine.is_local else Additions()
        if self.router.https.hosts:
            await self._trust_proxies(replacement.original, environment, folder, additions)
        sidecar = {"image": sidecar_image(), "entrypoint": sidecar_command()}
        checks_health = checks_health or self._is_health_awaited(service)
        return replacement.model(sidecar, image, additions, checks_health=checks_health)

    async def _trust_proxies(
        self, original: Container, environment: Mapping[str, str], folder: Path, additions: Additions
    ) -> None:
        https = self.router.https
        stores = await trust.read_stores(self._docker, original, environment, self._ca_files)
        certificates = await https.fetch_certificates(self._proxies)
        if trusted := trust.extend_stores(stores, certificates, environment, folder, additions):
            self.router.https = dataclasses.replace(https, ca_files=(*https.ca_files, str(trusted)))

    async def _launch(self, service: str) -> None:
        if _KEYS_THAT_COMPOSE_APPLIES_AT_START.isdisjoint(self.project.services[service]):
            await self._docker.run("start", self.copies[service].settings.id)
        else:
            await self._compose("start", service)

    async def _compose(self, *command: str) -> None:
        """Run a command on the replacement. Its file has the service's secrets, so it is never written to the disk."""
        options = ("--file=-", f"--project-name={self._watchdog.record.replacement}")
        await self._docker.run("compose", *options, *self._variable_options, *command, stdin=self._model)


async def running_originals(project: Project) -> list[Container]:
    """Return the running containers of the chosen service. Raises `UsageError` if they cannot be replaced."""
    service = project.options.service
    originals = [entry for entry in await project.containers() if entry.service == service]
    for original in originals:
        if original.state.paused:
            raise UsageError(f"{service} is paused", hint="resume it with `docker compose unpause`")
        if original.state.running and not _HOOK_KEYS.isdisjoint(project.definition):
            raise UsageError(
                f"{service} has `post_start` or `pre_stop`, which would not run when it is stopped and restored",
                hint=f"run `docker compose stop {service}` first",
            )
        await project.check_settings(original)
    return [original for original in originals if original.state.running]


async def _are_all_running(project: Project) -> bool:
    """Return whether the chosen service and all of its workers run. Raises as `running_originals`."""
    originals = [await running_originals(view) for view in project.per_service()]
    return all(originals)


async def _take_project(project: Project, watchdog: Watchdog, on_step: Callable[[ComposeStep], None]) -> bool:
    """Lock a project, and return whether the chosen service and all of its workers run.

    If not, create what is missing, and record that the containers which are not running will be started.
    """
    await watchdog.lock_project()
    if await _are_all_running(project):
        return True
    on_step(ComposeStep.STARTING_PROJECT)
    # This may take minutes. Whatever the user creates or starts meanwhile is theirs.
    await project.prepare_images()
    if await _are_all_running(project):
        return True
    await project.check_networks()
    await watchdog.create_project()
    containers = [container for container in await project.containers() if container.service in project.services]
    watchdog.record.started = [container.id for container in containers if not container.state.running]
    watchdog.save()
    return False


@contextlib.asynccontextmanager
async def project_running(options: ComposeOptions) -> AsyncIterator[None]:
    """Run a project without capture during a block, unless its service is already running."""
    project = await Project.load(options)
    watchdog = Watchdog(project, VolumePolicy.REMOVE)
    await check_sidecar(project.engine.docker)
    async with watchdog.guarding(has_lease=False):
        if not await _take_project(project, watchdog, lambda _: None):
            await project.up(project.services, "--detach")
        yield
