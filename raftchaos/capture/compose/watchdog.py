"""Restoring the user's project, however the capture ends.

Each change is written to an undo record before it is made. The watchdog process carries out the record when its
heartbeats end, so an orderly exit, SIGKILL and SIGSTOP all take the same path. If the watchdog dies too, the next
capture of the project finds the record.

While a scan has paused a copy, the heartbeats say so. The watchdog then resumes it if one is late for a scan's lease.
"""

import asyncio
import contextlib
import fcntl
import hashlib
import os
import secrets
import select
import shutil
import signal
import sys
from collections.abc import AsyncIterator, Collection, Iterator
from pathlib import Path
from subprocess import PIPE
from typing import Final

import msgspec

from raftchaos.capture.compose.docker import SLOW_COMMAND_SECONDS, Container, Docker, DockerFailed
from raftchaos.capture.compose.placeholders import in_address_order
from raftchaos.capture.compose.project import NOT_ONE_OFF, Project
from raftchaos.capture.compose.sidecar import LEASE_SECONDS
from raftchaos.capture.compose.sidecar_client import sidecar_image
from raftchaos.capture.compose.volumes import (
    VolumeCleanup,
    VolumePolicy,
    created_volumes,
    describe_cleanup,
    plan_cleanup,
)
from raftchaos.common import limits
from raftchaos.common.errors import Conflict, HostEnvironmentError, RaftchaosError
from raftchaos.common.network.container_engine import (
    COMPOSE_PROJECT_LABEL,
    COMPOSE_SERVICE_LABEL,
    REPLACED_PROJECT_LABEL,
)
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system.files import open_lock, state_home, write_atomically

_HEARTBEAT: Final = b"."
_HEARTBEAT_DURING_PAUSE: Final = b"p"
_RECORD_NAME: Final = "undo.json"
_CREATION_LOG_NAME: Final = "creation.log"
"""What Compose has printed while it created the project. It is a file, so that it outlasts a killed capture."""
_START_SECONDS: Final = 60.0
_EXIT_POLL_SECONDS: Final = 0.05
_ATTEMPTS: Final = 3
"""The engine may still be carrying out the last command of a client that was killed."""
_RETRY_SECONDS: Final = 1.0
_STDERR: Final = 2
_REMOVE_CONTAINERS: Final = ["rm", "--force"]

Inventory = dict[str, list[str]]
"""The IDs of containers, networks and volumes, by these kinds."""


class UndoRecord(msgspec.Struct):
    """The changes to a project."""

    engine: str
    project_label: str
    replacement: str
    """The name of the project that has the sidecar and the copy."""
    volume_policy: VolumePolicy = VolumePolicy.KEEP
    services: list[str] = []
    """The services whose containers the capture may create."""
    before_creation: Inventory | None = None
    """What the project had before, for as long as Compose is creating the rest."""
    created: Inventory = {}
    started: list[str] = []
    stopped: list[str] = []
    """The containers to start again, in this order."""
    is_stopping: bool = False


class Watchdog:
    """The undo record of a project, and the process that carries it out."""

    def __init__(self, project: Project, volume_policy: VolumePolicy) -> None:
        self._project = project
        self._docker = project.engine.docker
        digest = hashlib.sha256(f"{project.engine.address} {project.name}".encode()).hexdigest()
        self.folder = state_home() / "raftchaos-compose" / digest[:16]
        """A folder that only this user can enter. It is removed with the record."""
        self.record = UndoRecord(
            engine=project.engine.address,
            project_label=project.label,
            replacement=f"raftchaos-{secrets.token_hex(4)}",
            volume_policy=volume_policy,
            services=list(project.services),
        )
        self._stopped: list[Container] = []
        self._heartbeat = _HEARTBEAT

    @contextlib.asynccontextmanager
    async def guarding(self, *, has_lease: bool = True) -> AsyncIterator[None]:
        """Undo the recorded changes at the end of a block. With a lease, `send_heartbeats` must run during it.

        Raises:
            Conflict: This user has already captured the project.
            HostEnvironmentError: The record cannot be written, or the project could not be restored.
        """
        with self._locked() as lock:
            await restore(self.folder, is_late=True)
            self._write_record()
            # asyncio would kill a process of its own if a second Ctrl-C ends this one first.
            self._process = spawn.start(
                spawn.python_command("-m", __name__, str(self.folder), str(LEASE_SECONDS if has_lease else 0)),
                spawn.inherited_environment(),
                stdin=PIPE,
                stdout=PIPE,
                pass_fds=[lock],
                bufsize=0,
                process_group=0,
            )
            assert self._process.stdin is not None
            assert self._process.stdout is not None
            try:
                with self._process.stdout as readiness:
                    await asyncio.to_thread(select.select, [readiness], [], [], _START_SECONDS)
                self._docker.process_group = self._process.pid
                yield
            finally:
                self._docker.process_group = 0
                self._process.stdin.close()
                with contextlib.suppress(ProcessLookupError, PermissionError):
                    os.killpg(self._process.pid, signal.SIGCONT)
                while self._process.poll() is None:  # noqa: ASYNC110 - Each of its commands has a timeout.
                    await asyncio.sleep(_EXIT_POLL_SECONDS)
                await restore(self.folder)  # The record remains only if the watchdog has failed.

    @contextlib.contextmanager
    def _locked(self) -> Iterator[int]:
        try:
            lock = open_lock(self.folder.with_suffix(".lock"))
        except OSError as error:
            raise HostEnvironmentError(f"cannot write to {self.folder.parent}: {error.strerror}") from None
        with os.fdopen(lock, "rb"):
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise self._conflict("wait for its end, or stop it") from None
            yield lock

    async def lock_project(self) -> None:
        """Keep out the engine's other users until the project is restored. Raises `Conflict` or `DockerFailed`.

        The lock is a container that never runs, because the engine gives a name to only one of them.
        """
        replaced_label = f"{REPLACED_PROJECT_LABEL}={self._project.name}"
        labels = self._project.replacement_labels(self.record.replacement)
        name = f"raftchaos-lock-{self._project.name}"
        try:
            await self._docker.run("create", f"--name={name}", "--network=none", *labels, sidecar_image(), "python3")
        except DockerFailed as error:
            if "already in use" not in error.output:
                raise
            names = {name, *(other.name.lstrip("/") for other in await self._docker.containers(replaced_label))}
            command = f"docker rm --force {' '.join(sorted(names))}"
            raise self._conflict(f"wait for its end; if it was killed, run `{command}`") from None

    def _conflict(self, hint: str) -> Conflict:
        return Conflict(f"another raftchaos command is using the Compose project {self._project.name}", hint=hint)

    async def send_heartbeats(self) -> None:
        """Keep the watchdog waiting. Raises ConnectionError once it has ended."""
        assert self._process.stdin is not None
        with contextlib.suppress(BrokenPipeError):
            while True:
                self._process.stdin.write(self._heartbeat)
                await asyncio.sleep(LEASE_SECONDS / 10)
        raise ConnectionAbortedError("the process that restores the project has ended")

    def announce_pause(self, *, is_paused: bool) -> None:
        """Send a heartbeat at once. It and the following ones say whether a copy is paused."""
        assert self._process.stdin is not None
        self._heartbeat = _HEARTBEAT_DURING_PAUSE if is_paused else _HEARTBEAT
        with contextlib.suppress(BrokenPipeError):  # `send_heartbeats` reports that.
            self._process.stdin.write(self._heartbeat)

    def save(self) -> None:
        """Write the record to the disk. Raises `HostEnvironmentError`, also if it has already been carried out."""
        assert self._process.stdin is not None
        try:
            self._process.stdin.write(b".")
        except BrokenPipeError:
            # The user may have started the project meanwhile, and their volumes must not be recorded as ours.
            raise HostEnvironmentError(
                "the process that restores the project has ended, as it does if raftchaos is suspended",
                hint="run the command again",
            ) from None
        self._write_record()

    def _write_record(self) -> None:
        try:
            self.folder.mkdir(mode=0o700, exist_ok=True)
            write_atomically(self.folder / _RECORD_NAME, msgspec.json.encode(self.record))
        except OSError as error:
            raise HostEnvironmentError(f"cannot write to {self.folder}: {error.strerror}") from None

    async def create_project(self) -> None:
        """Create and record the containers, networks and volumes that are missing. Raises `DockerFailed`."""
        self.record.before_creation = await _inventory(self._docker, self.record)
        self.save()
        log_path = self.folder / _CREATION_LOG_NAME
        try:
            with log_path.open("wb") as log:
                options = ("--no-start", "--no-build", "--pull=missing")
                await self._project.up(self.record.services, *options, stderr=log.fileno())
        except DockerFailed as error:
            raise DockerFailed("compose", _creation_log(self.folder) or error.output, error.client_status) from None
        self.record.created = await _created(self._docker, self.record, self.folder)
        self.record.before_creation = None
        self.save()

    async def stop_containers(self, containers: list[Container]) -> None:
        """Stop containers of the user with their own signals and grace periods, until the project is restored."""
        self._stopped += containers
        self.record.stopped = [container.id for container in in_address_order(self._stopped)]
        self.record.is_stopping = True
        self.save()
        await self._docker.stop(containers)
        self.record.is_stopping = False
        self.save()


async def _inventory(docker: Docker, record: UndoRecord) -> Inventory:
    return {
        "container": await docker.labeled("container", record.project_label, NOT_ONE_OFF),
        "network": await docker.labeled("network", record.project_label),
        "volume": await docker.labeled("volume"),  # Anonymous volumes do not have the project's label.
    }


def _creation_log(folder: Path) -> str:
    try:
        return (folder / _CREATION_LOG_NAME).read_text(errors="replace")
    except FileNotFoundError:  # Compose has not been started.
        return ""


async def _created(docker: Docker, record: UndoRecord, folder: Path) -> Inventory:
    """Return what the capture has added to the project, as far as it still exists."""
    current = await _inventory(docker, record)
    if record.before_creation is None:
        return {kind: sorted(set(ids) & set(record.created.get(kind, ()))) for kind, ids in current.items()}
    new = {kind: sorted(set(ids) - set(record.before_creation[kind])) for kind, ids in current.items()}
    # The user may have added something meanwhile. The capture has not started any container yet.
    containers = [
        container
        for container in await docker.inspect(*new["container"])
        if container.service in record.services and not container.state.has_ever_started
    ]
    return {
        "container": [container.id for container in containers],
        "network": new["network"],
        "volume": created_volumes(new["volume"], containers, _creation_log(folder)),
    }


async def _apply(docker: Docker, command: list[str], ids: Collection[str]) -> None:
    if ids:
        await docker.run(*command, *ids, timeout=SLOW_COMMAND_SECONDS)


async def restore(folder: Path, *, is_late: bool = False) -> None:
    """Carry out the undo record in a folder, if there is one. Raises `HostEnvironmentError`, and then keeps it.

    Args:
        is_late: Whether the user may have worked with the project since. None of it is then stopped or removed.
    """
    try:
        record = msgspec.json.decode((folder / _RECORD_NAME).read_bytes(), type=UndoRecord)
    except FileNotFoundError:
        return
    except (OSError, msgspec.DecodeError) as error:
        raise HostEnvironmentError(f"cannot read the undo record: {error}", hint=f"remove {folder}") from None
    if is_late:
        record = UndoRecord(record.engine, record.project_label, record.replacement, stopped=record.stopped)
    for remaining_attempts in reversed(range(_ATTEMPTS)):
        try:
            await _undo(Docker(("--host", record.engine)), record, folder, is_last_attempt=not remaining_attempts)
            break
        except DockerFailed as error:
            if not remaining_attempts:
                raise HostEnvironmentError(
                    f"the Compose project could not be restored: {error.message}",
                    hint=f"remove the containers {record.replacement}-*, and run `docker compose up --detach`",
                ) from None
            await asyncio.sleep(_RETRY_SECONDS)
    (folder / _RECORD_NAME).unlink()
    shutil.rmtree(folder, ignore_errors=True)  # A container may have left files there that this user cannot remove.


async def _undo(docker: Docker, record: UndoRecord, folder: Path, *, is_last_attempt: bool) -> None:
    own_label = f"{COMPOSE_PROJECT_LABEL}={record.replacement}"
    replacements = await docker.containers(own_label, COMPOSE_SERVICE_LABEL)
    # A service with a grace period may need it to leave the user's volumes in order.
    await docker.stop([container for container in replacements if container.config.stop_timeout])
    try:
        # The original's anonymous volumes are mounted by name, so `--volumes` spares them.
        options = ["--volumes"] if record.volume_policy is VolumePolicy.REMOVE else []
        await _apply(docker, [*_REMOVE_CONTAINERS, *options], [container.id for container in replacements])
    except DockerFailed:  # Containers that have ended must not keep the originals down. They are tried again below.
        if any(container.state.running for container in await docker.containers(own_label, COMPOSE_SERVICE_LABEL)):
            raise
    will_retry = not is_last_attempt
    try:
        await _undo_project_changes(docker, record, folder)
        will_retry = False
    finally:
        if not will_retry:  # Every attempt needs the lock and the placeholders.
            await _apply(docker, _REMOVE_CONTAINERS, await docker.labeled("container", own_label))


async def _undo_project_changes(docker: Docker, record: UndoRecord, folder: Path) -> None:
    existing = set(await docker.labeled("container", record.project_label))
    if record.is_stopping:  # The engine carries on with a stop whose client has died, and would ignore the start.
        await _apply(docker, ["stop"], existing.intersection(record.stopped))
    await _apply(docker, ["start"], [stopped for stopped in record.stopped if stopped in existing])
    await _apply(docker, ["stop"], existing.intersection(record.started))
    if record.created or record.before_creation is not None:
        created = await _created(docker, record, folder)
        record.created = created  # Another attempt could not tell the volumes of containers that are gone.
        record.before_creation = None
        await _apply(docker, _REMOVE_CONTAINERS, created["container"])
        cleanup = plan_cleanup(created["volume"], await docker.unused_volumes(), record.volume_policy)
        await _apply(docker, ["volume", "rm"], cleanup.removed)
        _report(cleanup)
        await _apply(docker, ["network", "rm"], created["network"])


def _report(cleanup: VolumeCleanup) -> None:
    """Name the volumes on the standard error stream, which the watchdog still has after the capture was killed."""
    with contextlib.suppress(OSError):  # A closed terminal must not stop the restoration.
        for sentence in describe_cleanup(cleanup):
            os.write(_STDERR, f"raftchaos: {sentence}\n".encode())


def _wait_for_last_heartbeat(heartbeats: int, folder: Path, lease_seconds: float | None) -> None:
    """Return once the pipe is closed, or has been silent for a lease. With None, only the former counts."""
    received = _HEARTBEAT
    while received:
        remaining_seconds = lease_seconds
        if lease_seconds is not None and received.endswith(_HEARTBEAT_DURING_PAUSE):
            remaining_seconds = lease_seconds - limits.SCAN_LEASE
            if not select.select([heartbeats], [], [], limits.SCAN_LEASE)[0]:
                asyncio.run(_resume_copies(folder))
        if not select.select([heartbeats], [], [], remaining_seconds)[0]:
            return
        received = os.read(heartbeats, select.PIPE_BUF)


async def _resume_copies(folder: Path) -> None:
    # The copies are removed at the end of the lease in any case, so an error must not end the watchdog.
    with contextlib.suppress(OSError, msgspec.DecodeError, DockerFailed):
        record = msgspec.json.decode((folder / _RECORD_NAME).read_bytes(), type=UndoRecord)
        docker = Docker(("--host", record.engine))
        copies = await docker.containers(f"{COMPOSE_PROJECT_LABEL}={record.replacement}", COMPOSE_SERVICE_LABEL)
        await _apply(docker, ["unpause"], [copy.id for copy in copies if copy.state.paused])


def _main(folder: Path, lease_seconds: float | None) -> None:
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGTTIN):
        signal.signal(number, lambda *_: None)
    signal.signal(signal.SIGTTOU, signal.SIG_IGN)
    with contextlib.suppress(BrokenPipeError):
        os.write(sys.stdout.fileno(), b"ready\n")
    heartbeats = sys.stdin.fileno()
    _wait_for_last_heartbeat(heartbeats, folder, lease_seconds)
    os.dup2(os.open(os.devnull, os.O_RDONLY), heartbeats)  # A capture that was only frozen learns of the end by this.
    # The capture's `docker` clients are in this group, and must make no further change.
    os.killpg(0, signal.SIGHUP)
    os.killpg(0, signal.SIGTERM)
    os.killpg(0, signal.SIGCONT)
    try:
        asyncio.run(restore(folder))
    except RaftchaosError as error:
        sys.exit(f"raftchaos: {error.message}; {error.hint}")


if __name__ == "__main__":
    _main(Path(sys.argv[1]), float(sys.argv[2]) or None)
