"""The program of a scan, together with its proxies, its secrets, and what watches its other traffic and its files."""

import asyncio
import contextlib
import dataclasses
import os
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path

from raftchaos.capture.compose.project import Project
from raftchaos.capture.router import CapturedDependency
from raftchaos.capture.untouched import LeftOutService, UntouchedDestination
from raftchaos.common import limits
from raftchaos.scan.databases.passwords import Passwords, settings_in_command
from raftchaos.scan.databases.reader import RowReader
from raftchaos.scan.databases.scanned_databases import ScannedDatabases
from raftchaos.scan.databases.server import ServerAddress
from raftchaos.scan.databases.sqlite.session import SqliteDatabases, can_read_sqlite
from raftchaos.scan.inputs.declared_requests import application_requests, without_duplicates
from raftchaos.scan.inputs.plan import DependencyUnreachable, RowsNotice, ScanNotice, ScanPlan
from raftchaos.scan.proxies.halt import accepting_halts
from raftchaos.scan.proxies.local import LocalProxies, running_proxies
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.results.progress import ScanEvent
from raftchaos.scan.secrets.env_files import settings_in_env_files
from raftchaos.scan.secrets.known_secrets import known_secrets
from raftchaos.scan.secrets.redaction import Redactor
from raftchaos.scan.source_lines.container_inspector import ContainerInspector
from raftchaos.scan.source_lines.inspector import Inspector
from raftchaos.scan.source_lines.process_inspector import ProcessInspector
from raftchaos.scan.targets.compose_service import ComposeService, ScannedProgram
from raftchaos.scan.targets.other_clients import find_other_clients
from raftchaos.scan.targets.ports import is_reachable
from raftchaos.scan.targets.process import ScannedCommand
from raftchaos.scan.targets.sqlite_files import SqliteWatch, local_name
from raftchaos.scan.targets.traffic_guard import TrafficGuard
lazy from raftchaos.scan.databases.sqlite.database import SqliteDatabase


class ScanEnvironment:
    """The objects that all parts of one scan share. Raises `UsageError` if a destination in the plan is invalid."""

    def __init__(self, plan: ScanPlan) -> None:
        self.plan = plan
        """The plan. `open` adds the stop settings of a Compose service to it."""
        application_own = [] if plan.application is None else application_requests(plan.application.spec)
        self.declared_requests = without_duplicates([*application_own, *plan.requests])
        """The requests of the plan's application, and those that the user has named."""
        self.on_event: Callable[[ScanEvent], None] = lambda _: None
        self.on_notice: Callable[[ScanNotice], None] = lambda _: None
        self.program: ScannedProgram | None = None
        """The command or the Compose service, or None if the scan starts neither."""
        self.inspector: Inspector | None = None
        self._proxies: LocalProxies | None = None
        self.guard = TrafficGuard(plan)
        self.sqlite = SqliteWatch()
        self.databases = ScannedDatabases(
            locate=self._server_address,
            passwords=Passwords(self._service_settings, plan.passwords_by_database),
            on_notice=lambda notice: self.on_notice(notice),
            is_enabled=plan.reads_rows,
        )
        self.sqlite_databases = SqliteDatabases(self._name_of_database, self._add_sqlite_database)
        self.opened_at = now()
        """The time, on the clock of the calls, from which the start of the program counts."""
        self._secret_sources: list[Callable[[], Sequence[str]]] = []

    @property
    def compose(self) -> ComposeService | None:
        """The program, if it is a Compose service."""
        return self.program if isinstance(self.program, ComposeService) else None

    async def open(self, cleanup: contextlib.AsyncExitStack, halt: Callable[[], Awaitable[None]]) -> LocalProxies:
        """Start the proxy process, and make the program ready to be started. `cleanup` stops all of that.

        Args:
            halt: Ends the scan for `raftchaos halt`, and returns once its faults have ended.
        """
        proxies = await cleanup.enter_async_context(running_proxies(self.plan.proxies, self.plan.ca_files))
        self._proxies = proxies
        await cleanup.enter_async_context(accepting_halts(proxies.folder, halt))
        await self._announce_unreachable_dependencies()
        cleanup.push_async_callback(self.guard.close)
        cleanup.push_async_callback(self.sqlite.close)
        cleanup.push_async_callback(self.databases.close)
        if self.plan.compose is not None:
            await self._open_compose_service(proxies, await Project.load(self.plan.compose), cleanup)
        elif self.plan.command:
            await self._open_command(proxies, cleanup)
        self.renew_redactor()
        self.opened_at = now()  # The time to build and start a Compose project is not that of the service's start.
        return proxies

    async def _announce_unreachable_dependencies(self) -> None:
        """Warn of the named proxies whose dependency accepts no connection.

        This is no error, since the dependency may start with the service.
        """
        answers = await asyncio.gather(*(is_reachable(proxy.upstream) for proxy in self.plan.proxies))
        for proxy, has_accepted in zip(self.plan.proxies, answers, strict=True):
            if not has_accepted:
                self.on_notice(DependencyUnreachable(proxy))

    @property
    def _uses_hooks(self) -> bool:
        return self.plan.finds_source_lines and self.plan.has_requests and self.plan.worker is None

    @property
    def has_failed_with_hooks(self) -> bool:
        """Whether the program was given the hooks that read its stacks, and has exited with an error."""
        return self._uses_hooks and self.program is not None and bool(self.program.exit_code())

    async def _open_compose_service(
        self, proxies: LocalProxies, project: Project, cleanup: contextlib.AsyncExitStack
    ) -> None:
        service = ComposeService(proxies, project, self.plan, self.on_notice, self.guard.service)
        inspector = ContainerInspector(service)
        self.program = service
        self.inspector = inspector
        if self._uses_hooks:
            service.capture.customize = inspector.install_hooks
        await cleanup.enter_async_context(service)
        self.sqlite.watch_containers(service)
        self.add_secrets(service.secrets)
        self.plan = dataclasses.replace(self.plan, settings=service.with_stop_settings(self.plan))

    async def _open_command(self, proxies: LocalProxies, cleanup: contextlib.AsyncExitStack) -> None:
        command = ScannedCommand(proxies, self.plan, self.on_notice, self.guard.service)
        inspector = ProcessInspector(command)
        self.program = command
        self.inspector = inspector
        if self._uses_hooks:
            inspector.install_hooks(proxies.folder.create_outside_folder())
        if self.plan.has_requests and self.plan.worker is None and self.plan.reads_rows and can_read_sqlite():
            command.sqlite_listener = self.sqlite_databases.handle
        await cleanup.enter_async_context(command)
        await self.sqlite.watch_command(command)

    @property
    def rows(self) -> RowReader | None:
        """The reader of all databases, or None if the user has turned it off."""
        return self.databases if self.plan.reads_rows else None

    # ---- Secrets

    def _service_settings(self) -> list[Mapping[str, str]]:
        """Return the options and the variables of the service, with those first that override the others."""
        if self.compose is not None:
            return [settings_in_command(self.compose.arguments), *self.compose.environments()]
        command = self.plan.command
        return [settings_in_command(command), dict(os.environ), *settings_in_env_files(Path(), command)]

    def add_secrets(self, source: Callable[[], Sequence[str]]) -> None:
        """Add a function that returns further secrets, such as the token of a login."""
        self._secret_sources.append(source)

    def secrets(self) -> list[str]:
        """Return the values that no output may show.

        All are known before the first trial, since the logins and the user's flows precede it.
        """
        secrets = known_secrets(self.plan, self.declared_requests)
        for source in self._secret_sources:
            secrets += source()
        return secrets

    def renew_redactor(self) -> None:
        """Keep the secrets that are known by now out of the output that errors quote."""
        if self.program is not None:
            self.program.redactor = Redactor(self.secrets())

    def public_names(self, files: Sequence[str]) -> tuple[str, ...]:
        """Return the names of some files without the secrets in them."""
        redactor = Redactor(self.secrets())
        return tuple(dict.fromkeys(map(redactor.name, files)))

    # ---- SQLite

    def _name_of_database(self, path: str) -> str:
        """Return the name of a SQLite file as a dependency.

        The name has no colon, which separates the parts of a fingerprint.
        """
        (name,) = self.public_names([local_name(path)])
        return name.replace(":", "_")[-limits.MAX_PROXY_NAME_LENGTH :]

    def _add_sqlite_database(self, name: str, database: SqliteDatabase) -> None:
        if all(access.dependency != name for access in self.databases.accesses()):
            self.on_notice(RowsNotice(name))
            for table, rows in (database.first_tables or {}).items():
                self.databases.rows_before_first_write[name, table] = rows
        self.databases.add(name, database)

    def untested_sqlite_files(self) -> tuple[str, ...]:
        """Return the names of the SQLite databases that the service has written, and that could get no faults."""
        databases = self.sqlite_databases
        unreadable = map(local_name, databases.unreadable_paths)
        return self.public_names(sorted({*self.sqlite.written_files(without=databases.followed_paths), *unreadable}))

    # ---- Connections

    @property
    def has_dependency(self) -> bool:
        """Whether the program has used anything that may get faults."""
        return bool(self.addresses() or self.sqlite_databases.current)

    def addresses(self) -> dict[str, str]:
        """Return the address of each dependency that may get faults, by its name."""
        captured = {dependency.proxy: dependency.address for dependency in self._captured_dependencies()}
        return captured | {proxy.name: proxy.upstream for proxy in self.plan.proxies}

    def _captured_dependencies(self) -> Sequence[CapturedDependency]:
        return () if self.program is None else self.program.capture.dependencies

    def _server_address(self, name: str) -> ServerAddress | None:
        """Return the addresses of a dependency, or None if it gets no faults."""
        address = self.addresses().get(name)
        proxy = None if self._proxies is None else self._proxies.find(name)
        if address is None or proxy is None:
            return None
        return ServerAddress(direct=proxy.upstream, aliases=(address, proxy.listen))

    def untouched_destinations(self) -> tuple[UntouchedDestination, ...]:
        """Return the destinations whose connections have passed without a proxy so far."""
        return self.guard.with_traffic(() if self.program is None else self.program.capture.untouched_destinations)

    async def find_left_out_services(self) -> tuple[LeftOutService, ...]:
        """Return the other programs that use the same dependencies."""
        if self.compose is not None:
            return await self.compose.left_out_services()
        # A worker's producer is a client of its queue, and without a command, the service itself is another program.
        if self.plan.worker is not None or not self.plan.command:
            return ()
        return await asyncio.to_thread(find_other_clients, self.addresses())
