"""The Unix sockets through which local users reach the API of a peer.

Peer and client both derive the socket's path from the API address and the network namespace. An address identifies a
peer only within one namespace, and several namespaces may share the socket directory.

Only its owner may access that directory, and a directory of another user is ignored. As an exception, a client that
runs as root also uses the directory of the system service, which only root can create.
"""

from __future__ import annotations

import contextlib
import glob
import os
import re
import socket
import stat
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from raftchaos.address import DEFAULT_API, format_address, parse_address
from raftchaos.errors import MachineUnusable
from raftchaos.files import socket_name

_LOOPBACK: Final = {"localhost": "127.0.0.1", "0.0.0.0": "127.0.0.1", "": "127.0.0.1", "::": "::1"}
_LONGEST: Final = 45  # The kernel limits the whole path of a socket to 107 bytes.
_SERVICE: Final = Path("/run/raftchaos")
_NAMESPACE: Final = Path("/proc/self/ns/net")


def _folders() -> list[Path]:
    user = os.geteuid()
    return [_SERVICE, Path(f"/run/user/{user}/raftchaos"), Path(f"/tmp/raftchaos-{user}")]


def _file(address: str) -> str:
    """Return the socket's file name, which includes the device and inode of the network namespace.

    Raises OSError if /proc is not mounted.
    """
    namespace = _NAMESPACE.stat()
    return f"{_stem(address)}.{namespace.st_dev:x}-{namespace.st_ino:x}.sock"


def _stem(address: str) -> str:
    host, port = parse_address(address)
    name = f"{_LOOPBACK.get(host.lower(), host.lower())}-{port}"
    is_usable = re.fullmatch(r"[a-z0-9.:-]+", name) is not None and len(name) <= _LONGEST
    if is_usable:
        return name
    import hashlib  # Imported lazily, so that commands start faster.

    return hashlib.sha256(name.encode()).hexdigest()[:32]


def _ours(folder: Path, *, to_serve: bool = False) -> bool:
    try:
        status = folder.lstat()
    except OSError:
        return False
    has_trusted_owner = status.st_uid == os.geteuid() or (os.geteuid() == 0 and folder == _SERVICE and not to_serve)
    return stat.S_ISDIR(status.st_mode) and has_trusted_owner and not status.st_mode & 0o077


def socket_to_serve(address: str) -> Path:
    """Return the socket path for a peer with this API address, and create its directory.

    Raises:
        HostEnvironmentError: There is no usable directory, or /proc is not mounted.
    """
    try:
        name = _file(address)
    except OSError as error:
        raise MachineUnusable(f"cannot determine the network namespace: {error}", hint="mount /proc") from None
    return own_folder() / name


def own_folder() -> Path:
    """Return the private runtime directory of this user's peers, and create it if necessary.

    The directory does not survive a reboot. Raises HostEnvironmentError if no candidate is usable.
    """
    last_problem = ""
    for folder in _folders():
        if not folder.is_dir() and not os.access(folder.parent, os.W_OK | os.X_OK):
            continue
        try:
            folder.mkdir(mode=0o700, exist_ok=True)
            status = folder.lstat()
            if stat.S_ISDIR(status.st_mode) and status.st_uid == os.geteuid() and not status.st_mode & 0o022:
                # An administrator or systemd created it. Other users could not write to it, so it is safe to use.
                folder.chmod(0o700)
        except OSError as error:
            last_problem = f"{folder}: {error.strerror}"
            continue
        if _ours(folder, to_serve=True):
            return folder
        last_problem = f"{folder} belongs to another user, or other users can access it"
    raise MachineUnusable(
        f"found no folder for the local user's socket ({last_problem or 'none is writable'})",
        hint=f"create {_folders()[-1]} with mode 700",
    )


def listens(socket_path: Path) -> bool:
    """Return whether a process listens on a Unix socket, without blocking. A killed one leaves a stale file."""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        try:
            with socket_name(socket_path) as name:
                probe.connect(name)
        except (FileNotFoundError, ConnectionRefusedError):
            return False
        except OSError:  # For example, BlockingIOError means that the backlog is full.
            return True
    return True


def show_socket(temporary_path: Path, socket_path: Path) -> None:
    """Rename a listening socket to its public path, replacing any stale socket of a killed peer.

    Only the peer that has bound the API port calls this, so two peers do not race.

    Raises:
        HostEnvironmentError: Another process listens there anyway, for example because two peers resolve the same host
            name to different addresses.
    """
    if listens(socket_path):
        raise MachineUnusable(
            f"another peer listens at {socket_path}", hint="give --listen an address instead of a name"
        )
    temporary_path.rename(socket_path)
    _lead_there(_short(socket_path))
    _tidy(socket_path.parent)


def hide_socket(socket_path: Path) -> None:
    """Remove a socket that no longer accepts connections, and point its alias to another peer."""
    socket_path.unlink(missing_ok=True)
    _lead_there(_short(socket_path))


def _tidy(folder: Path) -> None:
    """Remove the sockets of killed peers.

    Sockets for the default address stay until a peer uses it again. They tell a client that names no peer that the
    default peer was killed.
    """
    for file in sorted(folder.glob("*.sock")):
        if file.is_symlink():
            _lead_there(file)
        elif not file.name.startswith(f"{_stem(DEFAULT_API)}."):
            _forget(file)


def _forget(socket_path: Path) -> None:
    """Remove a socket unless a process listens on it."""
    if listens(socket_path):
        return
    renamed_path = socket_path.with_suffix(f".{os.getpid()}")
    with contextlib.suppress(FileNotFoundError):  # Another peer may be cleaning up too.
        socket_path.rename(renamed_path)
        if listens(renamed_path):  # A new peer published its socket just before the rename.
            renamed_path.rename(socket_path)
        else:
            hide_socket(renamed_path)


def _short(socket_path: Path) -> Path:
    """Return the path of a socket's alias, a symbolic link without the namespace in its name.

    The alias is for users and tools such as curl, and points to the first peer that had the address. raftchaos does not
    use it, because that peer may be in another namespace.
    """
    return socket_path.with_name(f"{socket_path.name.rsplit('.', 2)[0]}.sock")


def _lead_there(alias: Path) -> None:
    """Point a stale or missing alias to a running peer with the same address, if there is one."""
    if listens(alias):
        return
    alias.unlink(missing_ok=True)
    candidates = sorted(alias.parent.glob(f"{glob.escape(alias.stem)}.*.sock"))
    # There may be no such peer, or a peer in another namespace may have just created the alias.
    with contextlib.suppress(StopIteration, FileExistsError):
        alias.symlink_to(next(candidate.name for candidate in candidates if listens(candidate)))


def socket_of(address: str) -> Path | None:
    """Return the socket of this user's running peer with this API address in this network namespace, or None."""
    return next((file for file in _left_by(address) if listens(file)), None)


def pid_of(address: str) -> int:
    """Return the pid of this user's running peer with this API address, or 0 if it is not visible."""
    socket_path = socket_of(address)
    if socket_path is None:
        return 0
    with socket.socket(socket.AF_UNIX) as probe, contextlib.suppress(OSError), socket_name(socket_path) as name:
        probe.setblocking(False)
        probe.connect(name)
        return int.from_bytes(probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 4), sys.byteorder)
    return 0


def peers_here() -> list[str]:
    """Return the API addresses of this user's running peers in this network namespace.

    Peers with long host names are missing, because their socket names are hashed.
    """
    addresses = []
    with contextlib.suppress(OSError):
        namespace_suffix = _file(DEFAULT_API).removeprefix(_stem(DEFAULT_API))
        for file in (file for folder in _folders() if _ours(folder) for file in folder.glob(f"*-*{namespace_suffix}")):
            host, _, port = file.name.removesuffix(namespace_suffix).rpartition("-")
            if listens(file):
                addresses.append(format_address(host, int(port)))
    return sorted(addresses)


def was_killed(address: str) -> bool:
    """Return whether a killed peer of this user left a stale socket for this API address."""
    return any(not listens(file) for file in _left_by(address))


def forget_socket(address: str) -> None:
    """Remove the socket files of a killed peer with this API address. The caller must know that it has exited."""
    for file in _left_by(address):
        _forget(file)


def _left_by(address: str) -> Iterator[Path]:
    """Yield the existing socket files for this API address, whether live or stale."""
    with contextlib.suppress(OSError):
        name = _file(address)
        yield from (folder / name for folder in _folders() if _ours(folder) and (folder / name).is_socket())
