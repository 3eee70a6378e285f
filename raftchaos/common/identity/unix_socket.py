"""The Unix sockets through which local users reach the API of a peer.

Peer and client both derive the socket's path from the API address and the network namespace. The namespace is needed
because an address identifies a peer only within one namespace, and several namespaces may share the socket directory.

The socket directory must be accessible only to its owner, and a directory that belongs to another user is ignored.
There is one exception: a client that runs as root also uses `/run/raftchaos`, the directory of the system service,
regardless of its owner. This is safe because only root can create that directory.

The directory is `/run/raftchaos` for a system service, and otherwise `/run/user/UID/raftchaos` or `/tmp/raftchaos-UID`.
`RAFTCHAOS_RUNTIME_DIR` replaces all three, with the same checks. `XDG_RUNTIME_DIR` is ignored, because it differs
between a service, `sudo` and `cron`, and both sides must find the same path. If no directory is usable, for example
because another user has taken the name in /tmp, the peer reports that and serves only its TCP port.

An abstract socket would be private to its namespace without any of this. But it has no owner, so root in any container
on the host's network could use it.

A socket is *stale* if its file exists but no process listens on it. Two files may accompany a socket: the peer's
description (`describe_peer`), and the lock of a temporary peer (see `usage_lock`).
"""

import contextlib
import errno
import glob
import os
import re
import socket
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple
lazy import hashlib

from raftchaos.common.errors import HostEnvironmentError, UsageError
from raftchaos.common.identity.usage_lock import UsageLock
from raftchaos.common.network.address import DEFAULT_API, format_address, is_loopback, parse_address
from raftchaos.common.records.record import Record, pack, unpack
from raftchaos.common.system.portability import IS_LINUX, private_socket_credentials, short_socket_path
from raftchaos.common.system.runtime_directory import candidate_directories, is_trusted_directory, runtime_directory

_LOOPBACK_ALIASES: Final = {"localhost": "127.0.0.1", "0.0.0.0": "127.0.0.1", "": "127.0.0.1", "::": "::1"}
_MAX_STEM_LENGTH: Final = 45  # The kernel limits the whole path of a socket to 107 bytes.
_DESCRIPTION_SUFFIX: Final = ".peer"
_USAGE_LOCK_SUFFIX: Final = ".users"
_NETWORK_NAMESPACE: Final = Path("/proc/self/ns/net" if IS_LINUX else "/")
"""A file that identifies the network namespace. Other systems have only one network, so any fixed file will do."""


class _Description(Record, frozen=True):
    """The content of the file that `describe_peer` writes."""

    address: str
    data_dir: str | None = None


class LocalPeer(NamedTuple):
    """A peer that this user runs in this network namespace."""

    address: str
    is_temporary: bool


def _socket_file_name(address: str) -> str:
    """Return the socket's file name, which includes the device and inode of the network namespace.

    Raises OSError if /proc is not mounted.

    Containers with the host's `/run` share a directory, and so do the namespaces of a lab built with `ip netns`. An
    inode can be reused after its namespace is gone, but the old socket then has no listener. A client ignores such a
    socket, connects to the port, and verifies the peer with TLS.
    """
    namespace = _NETWORK_NAMESPACE.stat()
    return _address_stem(address) + _namespace_suffix(namespace)


def _namespace_suffix(namespace: os.stat_result) -> str:
    return f".{namespace.st_dev:x}-{namespace.st_ino:x}.sock"


def _canonical_host(host: str) -> str:
    return _LOOPBACK_ALIASES.get(host.lower(), host.lower())


def _address_stem(address: str) -> str:
    """Return the part of a socket's file name that represents the address. A long or unusual address is hashed."""
    host, port = parse_address(address)
    name = f"{_canonical_host(host)}-{port}"
    is_usable = re.fullmatch(r"[a-z0-9.:-]+", name) is not None and len(name) <= _MAX_STEM_LENGTH
    if is_usable:
        return name
    return hashlib.sha256(name.encode()).hexdigest()[:32]


def server_socket_path(address: str) -> Path:
    """Return the socket path for a peer with this API address, and create its directory.

    Raises:
        HostEnvironmentError: There is no usable directory, or /proc is not mounted.
    """
    try:
        name = _socket_file_name(address)
    except OSError as error:
        raise HostEnvironmentError(f"cannot determine the network namespace: {error}", hint="mount /proc") from None
    return runtime_directory() / name


def is_listening(socket_path: Path) -> bool:
    """Return whether a process listens on a Unix socket, without blocking.

    The existence of the file is not enough, because a killed process leaves its socket file behind.
    """
    with socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        try:
            with short_socket_path(socket_path) as name:
                probe.connect(name)
        except FileNotFoundError, ConnectionRefusedError:
            return False
        except OSError:  # For example, BlockingIOError means that the backlog is full.
            return True
    return True


def publish_socket(temporary_path: Path, socket_path: Path) -> None:
    """Rename a listening socket to its public path, replacing any stale socket of a killed peer.

    A peer calls this only after it has bound the API port. Only one peer can bind that port, so two peers do not race
    for the path.

    The peer also removes its socket before it releases the port. It listens under a temporary name first, so that no
    client finds a socket that is not listening yet. If the path is taken, the peer reports that and runs without a
    socket.

    Raises:
        HostEnvironmentError: Another process already listens at `socket_path`. This can happen if two peers resolve the
            same host name to different addresses.
    """
    if is_listening(socket_path):
        raise HostEnvironmentError(
            f"another peer listens at {socket_path}", hint="give --listen an address instead of a name"
        )
    _remove_leftovers(socket_path.parent)
    temporary_path.rename(socket_path)
    _update_alias(_alias_path(socket_path))


def describe_peer(address: str, *, data_dir: Path | None = None) -> None:
    """Record what the name of a published socket does not tell. Raises HostEnvironmentError."""
    file = server_socket_path(address).with_suffix(_DESCRIPTION_SUFFIX)
    host, port = parse_address(address)
    stored_dir = None if data_dir is None else str(data_dir.absolute())
    description = _Description(format_address(_canonical_host(host), port), stored_dir)
    try:
        file.write_bytes(pack(description))
    except OSError as error:
        raise HostEnvironmentError(f"cannot write {file}: {error.strerror}", hint="free some space there") from None


def usage_lock_path(socket_path: Path) -> Path:
    """Return the path of the `UsageLock` that exists if the peer with this socket is temporary."""
    return socket_path.with_suffix(_USAGE_LOCK_SUFFIX)


def unpublish_socket(socket_path: Path) -> None:
    """Remove a socket that no longer accepts connections, and point its alias (see `_alias_path`) to another peer."""
    socket_path.with_suffix(_DESCRIPTION_SUFFIX).unlink(missing_ok=True)
    socket_path.unlink(missing_ok=True)
    _update_alias(_alias_path(socket_path))


def _remove_leftovers(folder: Path) -> None:
    """Remove the sockets, aliases and locks of killed peers, including the sockets of their proxies."""
    for file in sorted(folder.iterdir()):  # A socket comes before its lock, which tells whether it is to be kept.
        if file.suffix == _USAGE_LOCK_SUFFIX:
            _remove_if_abandoned(file)
        elif file.suffix != ".sock":
            if file.is_socket() and not _is_bound(file):
                file.unlink(missing_ok=True)
        elif file.is_symlink():
            _update_alias(file)
        elif not _is_kept_for_diagnosis(file):
            _remove_if_stale(file)


def _is_kept_for_diagnosis(socket_path: Path) -> bool:
    """Return whether a socket stays even if it is stale, so that a client can tell that the peer `was_killed`.

    This applies to a permanent peer with the default address, as long as a process lives in its network namespace.
    """
    if not socket_path.name.startswith(f"{_address_stem(DEFAULT_API)}.") or usage_lock_path(socket_path).exists():
        return False
    processes = (Path(folder, "ns/net") for folder in glob.glob("/proc/[0-9]*"))
    for namespace_file in (_NETWORK_NAMESPACE, *processes):
        with contextlib.suppress(OSError):  # The process has ended, or belongs to another user.
            if socket_path.name.endswith(_namespace_suffix(namespace_file.stat())):
                return True
    return False


def _is_bound(socket_path: Path) -> bool:
    """Return whether a process has a stream socket open, without making a connection that a proxy would relay."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as probe, short_socket_path(socket_path) as name:
        return probe.connect_ex(name) != errno.ECONNREFUSED  # An open socket reports the wrong type instead.


def _remove_if_abandoned(lock_path: Path) -> None:
    """Remove a usage lock that has neither a peer nor a user."""
    if not lock_path.with_suffix(".sock").exists() and (lock := UsageLock.open(lock_path)):
        with contextlib.closing(lock):
            if lock.try_exclude():
                lock.remove()


def _remove_if_stale(socket_path: Path) -> None:
    """Remove a socket unless a process listens on it."""
    if is_listening(socket_path):
        return
    renamed_path = socket_path.with_suffix(f".{os.getpid()}")
    with contextlib.suppress(FileNotFoundError):  # Another peer may be cleaning up too.
        socket_path.rename(renamed_path)
        if is_listening(renamed_path):  # A new peer published its socket just before the rename.
            renamed_path.rename(socket_path)
        else:
            unpublish_socket(renamed_path)


def _alias_path(socket_path: Path) -> Path:
    """Return the path of a socket's *alias*, a symbolic link without the namespace in its name.

    The alias is for users and for tools such as curl. If peers in several namespaces have the same address, the alias
    points to the one that started first. raftchaos itself does not use the alias, because it could lead to a peer in
    another namespace.
    """
    address_stem, *_ = socket_path.name.rsplit(".", 2)  # Drop the namespace and the extension.
    return socket_path.with_name(f"{address_stem}.sock")


def _update_alias(alias: Path) -> None:
    """Point a stale or missing alias to a running peer with the same address, if there is one."""
    if is_listening(alias):
        return
    alias.unlink(missing_ok=True)
    candidates = sorted(alias.parent.glob(f"{glob.escape(alias.stem)}.*.sock"))
    # There may be no such peer, or a peer in another namespace may have just created the alias.
    with contextlib.suppress(StopIteration, FileExistsError):
        alias.symlink_to(next(candidate.name for candidate in candidates if is_listening(candidate)))


def find_socket(address: str) -> Path | None:
    """Return the socket of this user's running peer with this API address in this network namespace, or None."""
    return next((file for file in _socket_files(address) if is_listening(file)), None)


def find_peer_pid(address: str) -> int:
    """Return the pid of this user's running peer with this API address.

    Return 0 if there is no such peer, if its process is not visible in this PID namespace, or if this is not Linux.
    """
    socket_path = find_socket(address)
    return 0 if socket_path is None else listener_pid(socket_path)


def listener_pid(socket_path: Path) -> int:
    """Return the pid of the process that listens on a Unix socket, or 0 if there is none or it is unknown."""
    with socket.socket(socket.AF_UNIX) as probe, contextlib.suppress(OSError), short_socket_path(socket_path) as name:
        probe.setblocking(False)
        probe.connect(name)
        return private_socket_credentials(probe).pid
    return 0


def _descriptions() -> Iterator[tuple[Path, _Description]]:
    """Yield the socket and the description of each of this user's peers, running or killed, in any namespace."""
    for folder in filter(is_trusted_directory, candidate_directories()):
        for file in folder.glob(f"*{_DESCRIPTION_SUFFIX}"):
            try:
                description = unpack(file.read_bytes(), _Description)
            except FileNotFoundError, ValueError:  # The peer is just stopping or starting.
                continue
            yield file.with_suffix(".sock"), description


def local_peers() -> list[LocalPeer]:
    """Return this user's running peers in this network namespace, sorted by address."""
    return sorted(
        LocalPeer(description.address, usage_lock_path(socket_path).exists())
        for socket_path, description in _descriptions()
        if find_socket(description.address) == socket_path
    )


def described_data_dirs() -> list[Path]:
    """Return the data directories of this user's running and killed peers, in any network namespace."""
    return [Path(description.data_dir) for _, description in _descriptions() if description.data_dir is not None]


def data_dir_of(address: str) -> Path | None:
    """Return the data directory of this user's running peer with this API address, or None if it is unknown."""
    own_socket = find_socket(address)
    data_dirs = (description.data_dir for socket_path, description in _descriptions() if socket_path == own_socket)
    return next(map(Path, filter(None, data_dirs)), None)


def is_own_socket(address: str, socket_path: Path) -> bool:
    """Return whether this process would look for the peer with this API address at this path."""
    try:
        return socket_path.parent in candidate_directories() and socket_path.name == _socket_file_name(address)
    except OSError:
        return False


def is_machine_address(address: str) -> bool:
    """Return whether a local peer with this address is the permanent peer of this machine.

    On loopback, only the default address counts, because demos and tests leave peers behind on other ports.
    """
    host, port = parse_address(address)
    host = _canonical_host(host)
    return format_address(host, port) == DEFAULT_API or not is_loopback(host)


def is_killed_machine_peer(address: str) -> bool:
    """Return whether an address is that of this machine's peer, and the peer `was_killed`."""
    return is_machine_address(address) and was_killed(address)


def killed_machine_peer() -> str | None:
    """Return the address for which `is_killed_machine_peer` holds, if any."""
    addresses = (description.address for _, description in _descriptions())
    return next(filter(is_killed_machine_peer, [DEFAULT_API, *addresses]), None)


def choose_peer(peers: Sequence[LocalPeer]) -> str:
    """Return the address for a caller who has named no peer: that of the only one, or else the default address.

    Raises:
        UsageError: There are several peers, and no permanent one has the default address.
    """
    if len(peers) == 1:
        return peers[0].address
    if not peers or any(peer.address == DEFAULT_API and not peer.is_temporary for peer in peers):
        return DEFAULT_API
    addresses = [peer.address for peer in peers]
    raise UsageError(
        f"you run several peers on this machine: {', '.join(addresses)}",
        hint=f"say which one you mean, such as --peer {addresses[0]}",
        details={"peers": addresses},
    )


def was_killed(address: str) -> bool:
    """Return whether a killed permanent peer of this user left a stale socket for this API address."""
    return any(not is_listening(file) and not usage_lock_path(file).exists() for file in _socket_files(address))


def remove_stale_socket(address: str) -> None:
    """Remove the socket files of a killed peer with this API address. Call this only once the peer has exited."""
    for file in _socket_files(address):
        _remove_if_stale(file)


def _socket_files(address: str) -> Iterator[Path]:
    """Yield the existing socket files for this API address, whether live or stale."""
    with contextlib.suppress(OSError):
        name = _socket_file_name(address)
        yield from (
            folder / name
            for folder in candidate_directories()
            if is_trusted_directory(folder) and (folder / name).is_socket()
        )
