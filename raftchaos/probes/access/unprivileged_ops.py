"""Probe operations that need no privileges: connecting, resolving host names and reading world-readable files.

Each operation checks permissions on the resolved address or the opened file, not on the host name or path. Otherwise,
an attacker could change what the host name or path refers to after the check (a time-of-check to time-of-use race).

If the peer runs as root, these operations run as the sandbox's user, and the kernel enforces their rights. Otherwise
they run as the peer's user, so this module checks the file modes along a path itself.
"""

import contextlib
import ctypes
import errno
import os
import re
import socket
import ssl
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from raftchaos.common.network.address import is_link_local
from raftchaos.common.network.own_addresses import on_all_addresses, reaches_listener, true_destination
from raftchaos.common.system import portability
from raftchaos.common.system.files import read_regular_file
from raftchaos.probes.access.interface import ProbePolicy

_PROC_SUPER_MAGIC: Final = 0x9FA0  # From linux/magic.h.

_MAX_SYMLINKS: Final = 40  # The kernel has the same limit.
_MAX_CA_FILE_BYTES: Final = 1024 * 1024
_PEM_CERTIFICATE: Final = re.compile("-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")


class AddressBlockedError(PermissionError):
    """The `ProbePolicy` forbids connections to an address. The message gives the reason."""

    def __init__(self, reason: str) -> None:
        super().__init__(errno.EACCES, reason)


class ConnectingSocket(socket.socket):
    """A non-blocking socket whose connection attempt has already started."""

    def connect(self, address: Any) -> None:
        """Ignore `address` and raise EINPROGRESS, so that the event loop waits for the attempt already started."""
        raise BlockingIOError(errno.EINPROGRESS, os.strerror(errno.EINPROGRESS))


def start_connect(host: str, port: int, policy: ProbePolicy) -> ConnectingSocket:
    """Start to connect to an IP address, and return the socket without waiting.

    Raises:
        AddressBlockedError: The policy forbids the address.
        OSError: The attempt failed immediately.
    """
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    _refuse_link_local(host, policy)  # The refusal must not depend on whether the host has a route to the address.
    destination = true_destination(host, port)
    _refuse_link_local(destination[0], policy)
    if reaches_listener(host, port, on_all_addresses(policy.blocked_ports)):
        raise AddressBlockedError(f"{port} is a port of this peer itself, which experiments may not contact")
    tcp_socket = ConnectingSocket(family, socket.SOCK_STREAM)
    try:
        tcp_socket.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            socket.socket.connect(tcp_socket, destination)
    except OSError:
        tcp_socket.close()
        raise
    return tcp_socket


def _refuse_link_local(host: str, policy: ProbePolicy) -> None:
    if not policy.allow_link_local and is_link_local(host):
        raise AddressBlockedError(
            f"{host} is a link-local or metadata address; to allow it, start the peer with --probe-link-local"
        )


def resolve_host(host: str, port: int, family: int) -> list[tuple[int, str]]:
    """Return the address family and the IP address of each result of a DNS lookup. Raises OSError."""
    try:
        address_infos = socket.getaddrinfo(host, port, family=family, type=socket.SOCK_STREAM)
    except UnicodeError as error:
        raise OSError(errno.EINVAL, str(error)) from None
    return [(int(address_family), str(address[0])) for address_family, _, _, _, address in address_infos]


def read_public_file(path: str, max_bytes: int) -> tuple[float, bytes]:
    """Return the modification time and the first `max_bytes` of a world-readable file. Raises OSError.

    If `max_bytes` is 0, the file does not have to be readable, but every user must be able to enter the directories on
    its path.
    """
    file_stat, data = _stat_and_read_public(path, max_bytes)
    return file_stat.st_mtime, data


def read_ca_certificates(path: str, protects_secret: bool, *, public: bool = False) -> str:
    """Return the CA certificates in a file, in PEM format. Raises OSError.

    Args:
        path: The file, or an empty string for the certificates that this machine trusts.
        protects_secret: Whether the certificates are for a request that carries a secret. They determine which servers
            can receive the secret, so only root and the current user may have write access to the file.
        public: Whether the file must be world-readable.
    """
    if not path:
        return _read_system_certificates()
    if public:
        file_stat, data = _stat_and_read_public(path, _MAX_CA_FILE_BYTES)
    else:
        data = read_regular_file(Path(path), _MAX_CA_FILE_BYTES)
        file_stat = os.stat(path)
    trusted_uids = (0, os.geteuid(), os.stat("/").st_uid)
    # The owner of "/" is trusted too, because the host's root does not have UID 0 inside a user namespace.
    if protects_secret and (file_stat.st_uid not in trusted_uids or file_stat.st_mode & (stat.S_IWGRP | stat.S_IWOTH)):
        raise PermissionError(errno.EACCES, "other users can change the file, which would let them obtain the secret")
    text = data.decode("ascii", "replace")
    if _PEM_CERTIFICATE.search(text) is None:
        raise OSError(errno.EINVAL, "the file contains no certificates")
    return text


def _read_system_certificates() -> str:
    """Return the certificates that this machine trusts, without duplicates.

    Like OpenSSL, this reads one bundle file and a directory of files with hashed names. Most certificates are in both.
    """
    verify_paths = ssl.get_default_verify_paths()
    unique_certificates = dict[str, None]()
    files = [Path(verify_paths.cafile)] if verify_paths.cafile else []
    files += sorted(Path(verify_paths.capath).glob("[0-9a-f]*.[0-9]")) if verify_paths.capath else []
    for file in files:
        with contextlib.suppress(OSError):
            unique_certificates |= dict.fromkeys(
                _PEM_CERTIFICATE.findall(read_regular_file(file, _MAX_CA_FILE_BYTES).decode("ascii", "replace"))
            )
    return "\n".join(unique_certificates)


def _open_public_file(path: str) -> int:
    """Open a world-readable regular file, and return its descriptor. Raises OSError."""
    with _explaining_denial(), contextlib.ExitStack() as stack:
        parent_fd, name, file_stat = _resolve_public_path(path, stack)
        if not stat.S_ISREG(file_stat.st_mode):
            raise OSError(errno.EINVAL, "it is not a regular file")
        fd = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY, dir_fd=parent_fd)
        file_stat = os.fstat(fd)  # The file may have been replaced since the path was resolved.
        if not stat.S_ISREG(file_stat.st_mode) or not file_stat.st_mode & stat.S_IROTH:
            os.close(fd)
            raise PermissionError
        return fd


def _stat_and_read_public(path: str, max_bytes: int) -> tuple[os.stat_result, bytes]:
    if not max_bytes:
        with _explaining_denial(), contextlib.ExitStack() as stack:
            _, _, file_stat = _resolve_public_path(path, stack)
            return file_stat, b""
    with open(_open_public_file(path), "rb") as file:
        return os.fstat(file.fileno()), file.read(max_bytes)


@contextlib.contextmanager
def _explaining_denial() -> Iterator[None]:
    try:
        yield
    except PermissionError:
        raise PermissionError(errno.EACCES, "only world-readable files can be checked") from None


def _resolve_public_path(path: str, stack: contextlib.ExitStack) -> tuple[int, str, os.stat_result]:
    """Resolve a path. Raise PermissionError unless every user may enter each directory on it.

    Like the kernel, this function opens one component at a time, so that no directory can be replaced after it was
    checked.

    Returns:
        A descriptor of the file's parent directory, the file's name in that directory, and the file's `stat` result.
        The descriptor stays open until `stack` exits.
    """
    if not portability.IS_LINUX:
        return _resolve_public_path_by_name(path, stack)

    def open_component(name: str, directory_fd: int | None) -> int:
        fd = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=directory_fd)
        stack.callback(os.close, fd)
        return fd

    parent_fd = current_fd = open_component("/", None)
    name = "."
    symlink_count = 0
    remaining_components = path.split("/")[::-1]
    while remaining_components:
        component = remaining_components.pop()
        if component in ("", "."):
            continue
        if not os.fstat(current_fd).st_mode & stat.S_IXOTH:
            raise PermissionError
        component_fd = open_component(component, current_fd)
        component_stat = os.fstat(component_fd)
        if component.isdigit() and _is_on_procfs(current_fd):
            # /proc/PID is forbidden because it would show an attacker the memory layout of a process, even this one.
            raise PermissionError
        if not stat.S_ISLNK(component_stat.st_mode):
            parent_fd = current_fd
            name = component
            current_fd = component_fd
            continue
        target = os.readlink("", dir_fd=component_fd)
        symlink_count += 1
        if symlink_count > _MAX_SYMLINKS:
            raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))
        remaining_components.extend(target.split("/")[::-1])
        if target.startswith("/"):
            parent_fd = current_fd = open_component("/", None)
            name = "."
    return parent_fd, name, os.fstat(current_fd)


def _resolve_public_path_by_name(path: str, stack: contextlib.ExitStack) -> tuple[int, str, os.stat_result]:
    """Do the same as `_resolve_public_path` without O_PATH.

    A directory could be replaced after it was checked. That is acceptable because a peer without Linux serves only its
    own user, who can read the same files anyway.
    """
    real_path = Path(os.path.realpath(Path("/", path), strict=True))
    if not all(directory.stat().st_mode & stat.S_IXOTH for directory in real_path.parents):
        raise PermissionError
    parent_fd = os.open(real_path.parent, os.O_RDONLY | os.O_DIRECTORY)
    stack.callback(os.close, parent_fd)
    return parent_fd, real_path.name or ".", real_path.stat()


def _is_on_procfs(directory_fd: int) -> bool:
    """Return whether a directory is on a proc file system."""
    statfs_buffer = (ctypes.c_long * 32)()
    if ctypes.CDLL(None, use_errno=True).fstatfs(directory_fd, statfs_buffer) != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    file_system_type = int(statfs_buffer[0])  # `f_type` is the first field of `struct statfs`.
    return file_system_type == _PROC_SUPER_MAGIC
