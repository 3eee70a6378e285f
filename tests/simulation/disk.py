"""A disk model that loses unsynced data in a power failure.

An unsynced rename may or may not survive. The data beyond a file's synced length survives up to a random sector, or not
at all.
"""

import contextlib
import os
import random
from pathlib import Path

SECTOR = 512


class SimulatedDisk:
    """The replacement of fsync and fdatasync for all machines of a simulation."""

    def __init__(self) -> None:
        self._synced: dict[int, int] = {}
        """The durable length of each inode."""
        self._names: dict[int, dict[str, int]] = {}
        """The durable entries (name to inode) of each folder, by the folder's inode."""
        self._held: dict[int, int] = {}
        """Open descriptors of durable entries, so that a file stays readable after a rename replaces it."""

    def sync(self, fd: int) -> None:
        """Mark the current state of this file or folder as durable."""
        status = os.fstat(fd)
        path = Path(os.readlink(f"/proc/self/fd/{fd}"))
        if path.is_dir():
            self._sync_folder(status.st_ino, path)
        else:
            self._synced[status.st_ino] = status.st_size

    def sync_all(self, folder: Path) -> None:
        """Mark everything under this folder as durable, as on a machine before its first start."""
        for path in [folder, *sorted(folder.rglob("*"))]:
            fd = os.open(path, os.O_RDONLY)
            try:
                self.sync(fd)
            finally:
                os.close(fd)

    def _sync_folder(self, inode: int, folder: Path) -> None:
        previous = self._names.get(inode, {})
        current = {entry.name: entry.inode() for entry in os.scandir(folder) if entry.is_file()}
        for name, file in current.items():
            if file not in self._held:
                self._held[file] = os.open(folder / name, os.O_RDONLY | os.O_CLOEXEC)
        for file in set(previous.values()) - set(current.values()):
            with contextlib.suppress(KeyError):
                os.close(self._held.pop(file))
        self._names[inode] = current

    def cut(self, folder: Path, rng: random.Random) -> None:
        """Reduce a folder to what survives a power failure. No process may still have its files open."""
        for directory in [folder, *sorted(path for path in folder.rglob("*") if path.is_dir())]:
            self._cut_folder(directory, rng)
        self.sync_all(folder)

    def _cut_folder(self, folder: Path, rng: random.Random) -> None:
        current = {entry.name: entry.inode() for entry in os.scandir(folder) if entry.is_file()}
        durable = self._names.get(folder.stat().st_ino, {})
        chosen = durable if rng.random() < 0.5 else current
        content = {}
        for name, inode in sorted(chosen.items()):
            data = self._read(folder / name, inode)
            content[name] = self._shortened(data, self._synced.get(inode, 0), rng)
        for name in current:
            (folder / name).unlink()
        for name, data in content.items():
            (folder / name).write_bytes(data)

    def _read(self, path: Path, inode: int) -> bytes:
        held = self._held.get(inode)
        if held is None:
            return path.read_bytes()
        return os.pread(held, os.fstat(held).st_size, 0)

    @staticmethod
    def _shortened(data: bytes, synced: int, rng: random.Random) -> bytes:
        if synced >= len(data) or rng.random() < 0.3:
            return data
        if rng.random() < 0.4:
            return data[:synced]
        sectors = range(synced // SECTOR + 1, len(data) // SECTOR + 1)
        return data[: rng.choice(sectors) * SECTOR] if sectors else data[:synced]

    def close(self) -> None:
        """Close all descriptors."""
        for fd in self._held.values():
            os.close(fd)
        self._held.clear()
