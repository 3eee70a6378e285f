"""Reads the output, the stacks and the source files of a Compose service and its workers.

The hooks reach their containers through bind mounts.
"""

import asyncio
import logging
from collections.abc import Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import Final

from raftchaos.capture.compose.docker import Container
from raftchaos.capture.compose.project import Project
from raftchaos.capture.compose.replacement import Additions
from raftchaos.capture.compose.session import ComposeCapture
from raftchaos.scan.evidence.stacks import Frame, Stack, candidate_files
from raftchaos.scan.results.finding_details import SourceLine
from raftchaos.scan.source_lines.process_inspector import HookFolder, command_words, hook_variables, shown_path
from raftchaos.scan.targets.compose_service import ComposeService

log = logging.getLogger(__name__)

_HOOKS_IN_CONTAINER: Final = Path("/.raftchaos")


class ContainerInspector:
    """The `Inspector` of a Compose service and its workers."""

    def __init__(self, service: ComposeService) -> None:
        self._service = service
        views = service.capture.project.per_service()
        self._copies = {view.options.service: _InspectedCopy(service.capture, view) for view in views}

    def install_hooks(self, service: str, private_folder: Path, environment: Mapping[str, str]) -> Additions:
        """Write the hooks, and return what makes the copy of a service load them."""
        return self._copies[service].install_hooks(private_folder, environment)

    @property
    def command_words(self) -> frozenset[str]:
        return command_words(self._service.arguments)

    @property
    def can_locate(self) -> bool:
        return all(copy.hooks is not None for copy in self._copies.values())

    @property
    def has_reported_stacks(self) -> bool:
        return any(copy.hooks is not None and copy.hooks.has_replied for copy in self._copies.values())

    def take_output(self) -> str:
        return self._service.take_output()

    async def stacks(self) -> Sequence[Stack] | None:
        results = await asyncio.gather(*(copy.stacks(self.command_words) for copy in self._copies.values()))
        snapshots = [
            stacks
            for copy, stacks in zip(self._copies.values(), results, strict=True)
            if copy.hooks is not None and copy.hooks.has_replied
        ]
        if not snapshots or None in snapshots:
            return None
        return [stack for snapshot in snapshots for stack in snapshot or ()]

    def native_drivers(self) -> tuple[str, ...]:
        folders = [copy.hooks for copy in self._copies.values() if copy.hooks is not None]
        return tuple(sorted({driver for folder in folders for driver in folder.native_drivers}))

    async def end_snapshots(self) -> None:
        for copy in self._copies.values():
            await copy.end_snapshots()

    def source_line(self, frame: Frame) -> SourceLine | None:
        """Return the line of a frame, or None if two containers have different code at that place."""
        copies = [copy for copy in self._copies.values() if frame.file in copy.seen_files] or self._copies.values()
        first, *others = (copy.source_line(frame) for copy in copies)
        return first if all(other == first for other in others) else None


class _InspectedCopy:
    """An inspected container.

    A source file is reported by its path in the project, if the project has the same file.
    """

    def __init__(self, capture: ComposeCapture, project: Project) -> None:
        self._capture = capture
        self._project = project
        self.hooks: HookFolder | None = None
        """The folder with this container's hooks.

        Each container has its own, because replies are named after process IDs.
        """
        self.seen_files: set[str] = set()
        self._thread_stacks: set[Stack] = set()
        """The stacks of threads from all snapshots.

        One of them may show which package is the application in a stack of an earlier snapshot.
        """
        self._sources: dict[str, bytes | None] = {}

    @property
    def _container(self) -> Container:
        return self._capture.copies[self._project.options.service].settings

    def install_hooks(self, private_folder: Path, environment: Mapping[str, str]) -> Additions:
        folder = private_folder / "hooks"
        folder.mkdir(exist_ok=True)
        # The container may run as any user. The parent folder keeps out the other users of this machine.
        self.hooks = HookFolder(folder, exchange_mode=0o777)
        (folder / "__pycache__").touch()  # This user could not remove a folder that the container's root has filled.
        return Additions(hook_variables(_HOOKS_IN_CONTAINER, environment), {str(_HOOKS_IN_CONTAINER): folder})

    async def stacks(self, command_words: frozenset[str]) -> Sequence[Stack] | None:
        assert self.hooks is not None, "the hooks are installed"
        # The process IDs of a container cannot be looked up on this machine.
        stacks = await self.hooks.snapshot(is_running=lambda pid: True)
        self.seen_files |= candidate_files(stacks or (), command_words)
        self._thread_stacks.update(stack for stack in stacks or () if stack.created_at is None)
        return stacks

    async def end_snapshots(self) -> None:
        """Make the hooks idle, and fetch the source files, for which there was no time while calls were held."""
        if self.hooks is not None:
            self.hooks.make_idle()
        self.seen_files |= candidate_files(list(self._thread_stacks), ())
        docker = self._project.engine.docker
        for file in self.seen_files - self._sources.keys():
            self._sources[file] = await docker.read_file(self._container.id, file)
            self._warn_if_outdated(file)

    def _warn_if_outdated(self, file: str) -> None:
        """Warn if the user has changed a file since the image was built, as they do before they replay a finding."""
        project = self._project
        path = self._absolute_path(file)
        if "build" not in project.definition or self._sources[file] is None or self._mounted_file(path):
            return
        if not path.is_relative_to(self._absolute_path(".")):  # An installed package may use the same file name.
            return
        local_versions = set(map(_read, self._files_in_build_context(path))) - {None}
        if local_versions and self._sources[file] not in local_versions:
            log.warning(
                "%s in the image differs from your file. To scan your changes, run `docker compose build %s`.",
                path,
                project.options.service,
            )

    def _absolute_path(self, file: str) -> PurePosixPath:
        return PurePosixPath("/", self._container.config.working_dir, file)

    def source_line(self, frame: Frame) -> SourceLine | None:
        path = self._absolute_path(frame.file)
        content = self._sources.get(frame.file)
        local_file = self._mounted_file(path)
        if content is not None:
            candidates = filter(None, [local_file, *self._files_in_build_context(path)])
            local_file = next((file for file in candidates if _read(file) == content), None)
        elif local_file is not None:
            content = _read(local_file)
        lines = (content or b"").splitlines(keepends=True)
        if not 0 < frame.line <= len(lines):
            return None
        name = str(path) if local_file is None else shown_path(local_file)
        return SourceLine(name, frame.line, frame.function, lines[frame.line - 1].decode(errors="replace"))

    def _mounted_file(self, path: PurePosixPath) -> Path | None:
        mounts = self._project.definition.get("volumes", ())
        covering = [mount for mount in mounts if path.is_relative_to(mount["target"])]
        mount = max(covering, key=lambda mount: len(mount["target"]), default=None)
        if mount is None or mount["type"] != "bind" or ".." in path.parts:
            return None
        return Path(mount["source"], path.relative_to(mount["target"]))

    def _files_in_build_context(self, path: PurePosixPath) -> list[Path]:
        """Return the files that a `COPY` of the context, or of one of its folders, may have put at a path."""
        context = Path(self._project.definition.get("build", {}).get("context", ".")).absolute()
        folders = [context, *sorted(context.glob("*/"))]
        return [folder.joinpath(*path.parts[start:]) for start in range(1, len(path.parts)) for folder in folders]


def _read(file: Path) -> bytes | None:
    try:
        return file.read_bytes() if file.is_file() else None
    except OSError:
        return None
