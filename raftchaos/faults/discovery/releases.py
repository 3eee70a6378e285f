"""Tell which release of a service runs, by a digest that is the same on every node and after every restart.

A container is known by its image. A process of the host is known by its executable and, if that is an interpreter, by
the names, sizes and short checksums of the application's code files. Times, inodes and absolute paths differ from node
to node. So do arguments and variables, which may also be secret. None of these counts. All functions that take a
process block.
"""

import contextlib
import hashlib
import itertools
import os
import re
import stat
import struct
import time
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import PurePosixPath
from typing import Final, NamedTuple

from raftchaos.faults.discovery.deadline import map_within
from raftchaos.faults.discovery.naming import find_entry_point, interpreter_of
from raftchaos.faults.machine.procfs import ProcessStatus, read_command_line, read_process
from raftchaos.faults.results.inventory import LocalService

_DIGEST_BYTES: Final = 6
_TIMEOUT_SECONDS: Final = 4.0
"""With the time for `server_names`, this is well within the ten seconds that a node gets beyond its watch."""
_LAUNCHERS: Final = re.compile(
    r"(ba|da|a|z)?sh|tini|dumb-init|catatonit|sudo|su|runuser|timeout|flock|uv|npm( .*)?|yarn|pnpm|sleep|tee|logger"
)
"""The names of processes that only start, or accompany, the real program."""
_MIN_CHILD_SECONDS: Final = 3.0
"""A younger child of a launcher that does not listen may be just one command of a script."""
_NODE_SUFFIXES: Final = (".js", ".mjs", ".cjs", ".ts", "package.json", "package-lock.json", "yarn.lock", "-lock.yaml")
_CODE_SUFFIXES: Final = {
    "python": (".py",),
    "pypy": (".py",),
    "node": _NODE_SUFFIXES,
    "nodejs": _NODE_SUFFIXES,
    "bun": _NODE_SUFFIXES,
    "ruby": (".rb", ".ru", "Gemfile.lock"),
    "php": (".php", "composer.lock"),
    "perl": (".pl", ".pm"),
    "java": (".jar", ".war", ".class"),
}
_OTHER_FOLDERS: Final = re.compile(
    r"\..*|__pycache__|node_modules|vendor|venv|site-packages|cache|tmp|temp|var|run|logs?|data|storage|uploads|media"
)
"""Folders with libraries, or into which a service may write, even generated code. A Python package is never one."""
_SHARED_FOLDERS: Final = re.compile(
    r"/[^/]*|/home/[^/]+|/usr/(local|lib|share)|/var/(lib|tmp|www)|(/usr(/local)?)/s?bin"
)
"""Folders whose contents belong to many programs. /app and the like are the exception."""
_APPLICATION_FOLDERS: Final = frozenset({"/app", "/code", "/src"})
_CLASS_PATH_OPTIONS: Final = frozenset({"-jar", "-cp", "-classpath", "--class-path"})
# These bound the work for one application. The levels nearest to its top are listed first.
_MAX_FILES: Final = 2_000
_MAX_FOLDERS: Final = 300
_MAX_FOLDER_ENTRIES: Final = 2_000
_MAX_CLASS_PATH_ENTRIES: Final = 300
_MAX_PACKAGE_DEPTH: Final = 3
_MAX_READ_BYTES: Final = 256 * 1024
"""Only the end of a longer file is read. That of a jar lists the checksums of its contents."""
_CHECKSUM_BYTES: Final = 1
"""Code may hold a password, and a longer checksum would confirm a guess. This misses 1 in 256 edits of equal size."""
_SETTLING_SECONDS: Final = 2.0
"""A file that has changed more recently could change again without getting another time, so it is not cached."""
_MAX_CACHED_FILES: Final = 50_000

# From elf(5), for 64 bits and little endian.
_ELF_MAGIC: Final = b"\x7fELF\x02\x01"
_ELF_HEADER: Final = struct.Struct("<32xQ14xHH")  # the offset, size and number of the program headers
_PROGRAM_HEADER: Final = struct.Struct("<I4xQ16xQ")  # type, offset, size
_PT_NOTE: Final = 4
_ELF_START_BYTES: Final = 8192

_checksums: Final[dict[tuple[int, int, int, int], bytes]] = {}
"""The checksums of code files, by their device, inode, size and time of change, which no program can set back."""


def digest(parts: Iterable[str]) -> str:
    """Return a short digest of a set of texts."""
    text = "\0".join(sorted(set(parts)))
    return hashlib.blake2b(text.encode(errors="replace"), digest_size=_DIGEST_BYTES).hexdigest()


def combine(releases: Iterable[str]) -> str | None:
    """Return the release of a service from those of its instances, whatever their number and order."""
    distinct = set(releases)
    return digest(distinct) if len(distinct) > 1 else next(iter(distinct), None)


def find_releases(
    services: Iterable[LocalService], images: Mapping[str, Sequence[str]]
) -> dict[LocalService, tuple[str, ...]]:
    """Return the distinct releases of each service, as far as they could be found in time.

    Args:
        images: The IDs of the images of each pod and container, by its UID or ID.
    """
    releases = {}
    of_host = []
    for service in services:
        if service.kind.is_containerized:
            keys = [service.pod_uid] if service.pod_uid in images else service.container_ids
            releases[service] = tuple(sorted({digest(images[key]) for key in keys if key and images.get(key)}))
        else:
            of_host.append(service)
    found = map_within(_TIMEOUT_SECONDS, ReleaseReader().read_service, of_host)
    return releases | {service: (release,) for service, release in found.items() if release is not None}


class ReleaseReader:
    """Reads the releases of the host's processes at one time. What several of them share is read once."""

    def __init__(self) -> None:
        self._executables: dict[tuple[int, int], str] = {}
        self._trees: dict[tuple[int, int, tuple[str, ...]], str] = {}

    def read_service(self, service: LocalService) -> str | None:
        """Return the release of a service's main program, or None. Its workers and commands come and go."""
        processes = sorted(filter(None, map(read_process, service.pids)), key=lambda each: (each.start_ticks, each.pid))
        main = next((process for process in processes if not _LAUNCHERS.fullmatch(process.name)), None)
        if main is None or (main is not processes[0] and not service.listeners and _is_young(main)):
            return None
        return self.read_process(main.pid)

    def read_process(self, pid: int) -> str | None:
        """Return the release of a process, or None if it has exited or may not be inspected."""
        try:
            parts = [self._describe_executable(f"/proc/{pid}/exe")]
            executable = os.readlink(f"/proc/{pid}/exe").removesuffix(" (deleted)")
            if interpreter := interpreter_of(executable):
                parts += self._describe_application(pid, interpreter)
            os.stat(f"/proc/{pid}/root")  # The files of a process that has just exited seem to be missing.
        except OSError:
            return None
        return digest(parts)

    def _describe_executable(self, path: str) -> str:
        """Return the size and the notes, which hold the build ID. Two builds often have the same size."""
        status = os.stat(path)
        key = (status.st_dev, status.st_ino)
        if key not in self._executables:
            with open(path, "rb", buffering=0) as file:
                self._executables[key] = f"{status.st_size} {_elf_notes(file.read(_ELF_START_BYTES)).hex()}"
        return self._executables[key]

    def _describe_application(self, pid: int, interpreter: str) -> Iterator[str]:
        root = f"/proc/{pid}/root"
        working_folder = PurePosixPath(os.readlink(f"/proc/{pid}/cwd"))
        program, *arguments = read_command_line(pid) or ("",)
        suffixes = _CODE_SUFFIXES[interpreter]
        if interpreter == "java":
            paths = [working_folder / entry.removesuffix("*") for entry in _class_path(arguments)]
        else:
            entry_point = find_entry_point(arguments)
            paths = _source_paths(root, working_folder, entry_point, arguments)
            for launcher in (program, entry_point or ""):
                yield from _installed_packages(root, working_folder / launcher)
        for path in paths:
            normal_path = os.path.normpath(path)
            try:
                status = os.stat(root + normal_path)
            except OSError:
                continue
            if stat.S_ISREG(status.st_mode):
                yield f"{path.name} {_describe_file(root + normal_path, status)}"
            elif normal_path in _APPLICATION_FOLDERS or not _SHARED_FOLDERS.fullmatch(normal_path):
                key = (status.st_dev, status.st_ino, suffixes)
                if key not in self._trees:
                    self._trees[key] = digest(itertools.islice(_code_files(root + normal_path, suffixes), _MAX_FILES))
                yield self._trees[key]


def _is_young(process: ProcessStatus) -> bool:
    started_at = process.start_ticks / os.sysconf("SC_CLK_TCK")
    return time.clock_gettime(time.CLOCK_BOOTTIME) - started_at < _MIN_CHILD_SECONDS


def _elf_notes(start: bytes) -> bytes:
    """Return the note segments that lie within the first bytes of an executable."""
    notes = b""
    if start.startswith(_ELF_MAGIC):
        with contextlib.suppress(struct.error, OverflowError):
            table_offset, entry_size, count = _ELF_HEADER.unpack_from(start)
            for index in range(min(count, _ELF_START_BYTES // _PROGRAM_HEADER.size)):
                kind, offset, size = _PROGRAM_HEADER.unpack_from(start, table_offset + index * entry_size)
                if kind == _PT_NOTE:
                    notes += start[offset : offset + size]
    return notes


def _class_path(arguments: Sequence[str]) -> list[str]:
    values = [value for option, value in itertools.pairwise(arguments) if option in _CLASS_PATH_OPTIONS]
    return [entry for value in values for entry in value.split(":")][:_MAX_CLASS_PATH_ENTRIES]


def _source_paths(
    root: str, working_folder: PurePosixPath, entry_point: str | None, arguments: Sequence[str]
) -> list[PurePosixPath]:
    """Return the files and folders in which an interpreter finds the application."""
    if entry_point is None:
        return [working_folder]
    if ("-m", entry_point) in itertools.pairwise(arguments):
        package, _, _ = entry_point.partition(".")
        return [working_folder, working_folder / package, working_folder / f"{package}.py"]
    script = working_folder / entry_point
    if not os.path.isfile(f"{root}{script}"):  # As in `node .`
        return [working_folder, script]
    if script.parent.name in ("bin", ".bin"):  # A server such as gunicorn loads the application.
        return [working_folder, script]
    folders = script.parents[:_MAX_PACKAGE_DEPTH]
    return [script, next((top for top in folders if os.path.exists(f"{root}{top}/package.json")), script.parent)]


def _installed_packages(root: str, launcher: PurePosixPath) -> Iterator[str]:
    """Yield the names and versions of the packages in the virtual environment of a Python program, if it has one."""
    environment = f"{root}{launcher.parent.parent}"
    if launcher.parent.name == "bin" and os.path.exists(f"{environment}/pyvenv.cfg"):
        for library in _list_folder(f"{environment}/lib").folders:
            packages = _list_folder(f"{environment}/lib/{library}/site-packages").folders
            yield from (name for name in packages if name.endswith(".dist-info"))


def _code_files(top: str, suffixes: tuple[str, ...]) -> Iterator[str]:
    """Yield the relative path and a description of each code file below a folder, level by level in a fixed order."""
    folders = deque([""])
    for _ in range(_MAX_FOLDERS):
        if not folders:
            return
        folder = folders.popleft()
        listing = _list_folder(top + folder, suffixes)
        for name, status in listing.files:
            yield f"{folder}/{name} {_describe_file(f'{top}{folder}/{name}', status)}"
        for name in listing.folders:
            if not _OTHER_FOLDERS.fullmatch(name) or os.path.exists(f"{top}{folder}/{name}/__init__.py"):
                folders.append(f"{folder}/{name}")


def _describe_file(path: str, status: os.stat_result) -> str:
    """Return the size and the checksum of a code file. Only the first watch after a change has to read it."""
    version = (status.st_dev, status.st_ino, status.st_size, status.st_ctime_ns)
    checksum = _checksums.get(version)
    if checksum is None:
        checksum = _read_checksum(path)
        if len(_checksums) >= _MAX_CACHED_FILES:
            _checksums.clear()
        if time.time() - status.st_ctime >= _SETTLING_SECONDS:
            _checksums[version] = checksum
    return f"{status.st_size} {checksum.hex()}"


def _read_checksum(path: str) -> bytes:
    """Return the checksum of a file, which is empty if the peer may not read it. Raises `OSError` if it is gone."""
    # The file's owner may just have replaced it with a link to a device or a pipe, which must not be opened.
    handle = os.open(path, os.O_PATH)
    try:
        status = os.fstat(handle)
        if not stat.S_ISREG(status.st_mode):
            return b""
        length = min(status.st_size, _MAX_READ_BYTES)
        with open(f"/proc/self/fd/{handle}", "rb", buffering=0) as file:
            end = os.pread(file.fileno(), length, status.st_size - length)
    except PermissionError:
        return b""
    finally:
        os.close(handle)
    return hashlib.blake2b(end, digest_size=_CHECKSUM_BYTES).digest()


class _Listing(NamedTuple):
    folders: Sequence[str] = ()
    files: Sequence[tuple[str, os.stat_result]] = ()


def _list_folder(path: str, suffixes: tuple[str, ...] = ()) -> _Listing:
    """Return the sorted subfolders and code files of a folder, or nothing if it is so large that it must hold data."""
    with contextlib.suppress(OSError), contextlib.ExitStack() as cleanup:
        # With a descriptor, the kernel need not walk the path through /proc again for each file.
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
        cleanup.callback(os.close, descriptor)
        entries = list(itertools.islice(cleanup.enter_context(os.scandir(descriptor)), _MAX_FOLDER_ENTRIES + 1))
        if len(entries) <= _MAX_FOLDER_ENTRIES:
            folders = [entry.name for entry in entries if entry.is_dir(follow_symlinks=False)]
            code = [
                entry for entry in entries if entry.name.endswith(suffixes) and entry.is_file(follow_symlinks=False)
            ]
            return _Listing(sorted(folders), sorted((entry.name, entry.stat()) for entry in code))
    return _Listing()
