"""What questions open on this node: connections, names and files. It is what anybody may open here.

A thing is opened first, and looked at then: whatever a name led to when it was checked, it may lead elsewhere
afterwards.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import ipaddress
import os
import re
import socket
import ssl
import stat
import struct
from pathlib import Path
from typing import Any, Final

from raftchaos.address import is_link_local
from raftchaos.files import read_regular
from raftchaos.probes.asking import Allowed

_PROC: Final = 0x9FA0  # PROC_SUPER_MAGIC of linux/magic.h
_GET_ROUTE, _DESTINATION, _LOCAL = 26, 1, 2  # of linux/rtnetlink.h
_ROUTE, _TYPE = 4096, 23  # bytes of an answer at most, and where it has the type of the route
_LINKS: Final = 40  # as many as the kernel follows
_CERTIFICATES: Final = 1024 * 1024  # bytes of a file
_ONE: Final = re.compile("-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")


class Closed(PermissionError):
    """This peer does not ask such an address; the text says why."""

    def __init__(self, reason: str) -> None:
        super().__init__(errno.EACCES, reason)


class Begun(socket.socket):
    """A socket that connects already."""

    def connect(self, address: Any) -> None:
        """Tells the event loop to wait for it."""
        raise BlockingIOError(errno.EINPROGRESS, os.strerror(errno.EINPROGRESS))


def connecting(host: str, port: int, allowed: Allowed) -> Begun:
    """A socket that connects to an IP address. Raises OSError, `Closed` for one that this peer does not ask."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as way:
        way.connect((host, port))  # sends nothing: the kernel says where this leads
        there = way.getpeername()
    if not allowed.link_local and is_link_local(there[0]):
        raise Closed(f"{there[0]} is a link-local or metadata address, which only a peer with probe-link-local asks")
    if port in allowed.closed and _is_here(_address(there[0])):
        raise Closed(f"{port} is a port of this peer itself, which no experiment asks")
    made = Begun(family, socket.SOCK_STREAM)
    try:
        made.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            socket.socket.connect(made, there)
    except OSError:
        made.close()
        raise
    return made


def _is_here(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> bool:
    """Whether the kernel keeps in this machine what is sent there, whichever of its addresses that is."""
    to = address.packed
    family = socket.AF_INET if address.version == 4 else socket.AF_INET6
    route = struct.pack("BB10xHH", family, 8 * len(to), 4 + len(to), _DESTINATION) + to
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW) as kernel:
        kernel.send(struct.pack("IHH8x", 16 + len(route), _GET_ROUTE, 1) + route)
        return kernel.recv(_ROUTE)[_TYPE] == _LOCAL


def look_up(host: str, port: int, family: int) -> list[tuple[int, str]]:
    """The addresses of a name, each with its family. Raises OSError."""
    try:
        found = socket.getaddrinfo(host, port, family=family, type=socket.SOCK_STREAM)
    except UnicodeError as error:
        raise OSError(errno.EINVAL, str(error)) from None
    return [(int(kind), str(address[0])) for kind, _, _, _, address in found]


def public_file(path: str, most: int) -> tuple[float, bytes]:
    """When a file that every user of this machine may read was changed, and this many bytes from its beginning; with 0
    it need only be one that they can see. Raises OSError."""
    there, data = _public(path, most)
    return there.st_mtime, data


def certificates(path: str, secret: bool, *, public: bool = False) -> str:
    """Those in a file; "" stands for those that this machine trusts. Raises OSError.

    Whoever writes the file says who gets a `secret`, so that must be root or this user. With `public` every user must
    be able to read it.
    """
    if not path:
        return _of_machine()
    if public:
        there, data = _public(path, _CERTIFICATES)
    else:
        data, there = read_regular(Path(path), _CERTIFICATES), os.stat(path)
    trusted = (0, os.geteuid(), os.stat("/").st_uid)  # the machine's root has no name in a user namespace
    if secret and (there.st_uid not in trusted or there.st_mode & (stat.S_IWGRP | stat.S_IWOTH)):
        raise PermissionError(errno.EACCES, "others can change it, and would get the secret")
    text = data.decode("ascii", "replace")
    if _ONE.search(text) is None:
        raise OSError(errno.EINVAL, "it has none")
    return text


def _of_machine() -> str:
    """Read as OpenSSL does it: one file, and a folder of files that are named by a hash. Most are in both."""
    known, found = ssl.get_default_verify_paths(), dict[str, None]()
    files = [Path(known.cafile)] if known.cafile else []
    files += sorted(Path(known.capath).glob("[0-9a-f]*.[0-9]")) if known.capath else []
    for file in files:
        with contextlib.suppress(OSError):
            found |= dict.fromkeys(_ONE.findall(read_regular(file, _CERTIFICATES).decode("ascii", "replace")))
    return "\n".join(found)


def _public(path: str, most: int) -> tuple[os.stat_result, bytes]:
    try:
        with contextlib.ExitStack() as stack:
            folder, name, there = _seen(path, stack)
            if not most:
                return there, b""
            if not stat.S_ISREG(there.st_mode):
                raise OSError(errno.EINVAL, "it is no regular file")
            flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY
            file = stack.enter_context(open(os.open(name, flags, dir_fd=folder), "rb"))
            there = os.fstat(file.fileno())  # it may be another one by now
            if not stat.S_ISREG(there.st_mode) or not there.st_mode & stat.S_IROTH:
                raise PermissionError
            return there, file.read(most)
    except PermissionError:
        told = "only what every user of this machine may read is looked at"
        raise PermissionError(errno.EACCES, told) from None


def _address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    found = ipaddress.ip_address(text.partition("%")[0])
    return getattr(found, "ipv4_mapped", None) or found


def _seen(path: str, stack: contextlib.ExitStack) -> tuple[int, str, os.stat_result]:
    """What is at the end of a path on which everybody can go: its folder, its name there, and what it is now.

    Goes from folder to folder, as the kernel does, so that none can be replaced once it was looked at.
    """

    def opened(name: str, folder: int | None) -> int:
        number = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=folder)
        stack.callback(os.close, number)
        return number

    folder = place = opened("/", None)
    name, links, left = ".", 0, path.split("/")[::-1]
    while left:
        part = left.pop()
        if part in ("", "."):
            continue
        if not os.fstat(place).st_mode & stat.S_IXOTH:
            raise PermissionError
        found = opened(part, place)
        there = os.fstat(found)
        if part.isdigit() and _is_proc(place):
            raise PermissionError  # a process, this one too: where its memory is helps who wants to take it over
        if not stat.S_ISLNK(there.st_mode):
            folder, name, place = place, part, found
            continue
        target = os.readlink("", dir_fd=found)
        links += 1
        if links > _LINKS:
            raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))
        left.extend(target.split("/")[::-1])
        if target.startswith("/"):
            folder = place = opened("/", None)
            name = "."
    return folder, name, os.fstat(place)


def _is_proc(folder: int) -> bool:
    """Whether it is on a file system that shows processes."""
    found = (ctypes.c_long * 32)()
    if ctypes.CDLL(None, use_errno=True).fstatfs(folder, found) != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return int(found[0]) == _PROC
