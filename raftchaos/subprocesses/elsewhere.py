"""Becomes a program that finds some hosts at other addresses, and trusts more certificates than this machine does.

In a mount namespace of the program's own, copies of files lie over those of the machine, so nothing changes for others,
and nothing is left when the program ends.
"""

from __future__ import annotations

import contextlib
import ctypes
import hashlib
import os
import signal
import socket
import ssl
import struct
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NoReturn

from raftchaos.errors import MachineUnusable, UsageError

_HOSTS: Final = Path("/etc/hosts")
_BUNDLES: Final = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian, Alpine, Arch
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",  # Fedora
    "/etc/ssl/ca-bundle.pem",  # SUSE
)
_VARIABLES: Final = (
    "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "AWS_CA_BUNDLE", "NODE_EXTRA_CA_CERTS", "GIT_SSL_CAINFO",
    "GRPC_DEFAULT_SSL_ROOTS_FILE_PATH",
)  # fmt: skip
"""Where clients with CAs of their own look for others."""

_NEW_MOUNTS: Final = 0x0002_0000  # of linux/sched.h
_NEW_USER: Final = 0x1000_0000
_BIND: Final = 0x1000  # of linux/mount.h
_PRIVATE: Final = 0x4_0000 | 0x4000  # and all mounts below

_JKS: Final = bytes.fromhex("feedfeed00000002")  # a store of Java in its own format, version 2
_JKS_HEAD: Final = len(_JKS) + 4  # and the number of its entries
_JKS_SALT: Final = "changeit".encode("utf-16-be") + b"Mighty Aphrodite"  # the password that all such stores have


def become(command: Sequence[str], hosts: Mapping[str, str], trusted: Sequence[str], more: Iterable[Path]) -> NoReturn:
    """Replace this process by a command, for which `hosts` have these addresses, and which trusts these certificates
    (PEM), too. `more` are files with CAs that it uses besides the usual ones.

    Raises MachineUnusable if this is impossible here: without it the command would reach the real hosts.
    """
    bundles = machine_stores()
    named = {name: os.environ.get(name) or bundles[0] for name in _VARIABLES}
    stores = {Path(place).resolve() for place in [*named.values(), *bundles, *map(str, more)]}
    added = "\n".join(trusted).encode()
    public = Path(bundles[0]).read_bytes()
    try:
        copies = {_HOSTS: "\n".join(_elsewhere(_HOSTS.read_text(), hosts)).encode()}
        copies |= {store: store.read_bytes() + b"\n" + added for store in stores}
        copies |= {store: _java(store.read_bytes(), public, added) for store in _java_stores()}
    except OSError as error:
        raise UsageError(f"cannot read {error.filename}: {error.strerror}; expected a file with CAs") from None
    _mount(copies)
    for host, address in hosts.items():
        _check(host, address)
    excluded = ",".join(filter(None, [os.environ.get("no_proxy") or os.environ.get("NO_PROXY"), *hosts]))
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them, and the command would, too
        signal.signal(number, signal.SIG_DFL)
    try:
        os.execvpe(command[0], list(command), {**os.environ, **named, "no_proxy": excluded, "NO_PROXY": excluded})
    except OSError as error:
        raise UsageError(f"cannot start {command[0]}: {error.strerror}") from None


def machine_stores() -> list[str]:
    """The files with the CAs of this machine. Raises MachineUnusable if there is none."""
    found = [place for place in _BUNDLES if os.path.exists(place)]
    if not found:
        raise MachineUnusable(f"found no CAs, expected {_BUNDLES[0]}", hint="install the package ca-certificates")
    return found


def write_stores(folder: Path, trusted: bytes) -> None:
    """Write these certificates (PEM) as `ca-certificates.crt`, and as `cacerts` for Java, for all users to read. Raises
    MachineUnusable."""
    try:
        folder.mkdir(exist_ok=True)
        folder.chmod(0o755)
        for name, content in (("ca-certificates.crt", trusted), ("cacerts", _java(b"", b"", trusted))):
            (folder / name).write_bytes(content)
            (folder / name).chmod(0o644)
    except OSError as error:
        raise MachineUnusable(f"cannot write to {folder}: {error.strerror}") from None


def _elsewhere(text: str, hosts: Mapping[str, str]) -> Iterator[str]:
    """The lines of a hosts file in which these hosts have only these addresses."""
    for line in text.splitlines():
        address, *names = line.partition("#")[0].split() or [""]
        if left := [name for name in names if name.lower() not in hosts]:
            yield " ".join([address, *left])
    for host, address in hosts.items():
        yield f"{address} {host}"
        if ":" not in address:  # else DNS is asked for the other family
            yield f"::ffff:{address} {host}"
    yield ""


def _java_stores() -> set[Path]:
    """The files with the CAs of each Java that a command would find."""
    homes = {Path(place, "java").resolve().parent.parent for place in os.get_exec_path()}
    homes |= {Path(home) for home in [os.environ.get("JAVA_HOME")] if home}
    found = (home / below / "security/cacerts" for home in homes for below in ("lib", "jre/lib"))
    return {store.resolve() for store in found if os.path.isfile(store)}


def _java(store: bytes, public: bytes, added: bytes) -> bytes:
    """A store of Java with more certificates. One in another format than Java's own gets the public CAs instead of its
    entries."""
    count, entries = 0, b""
    if store.startswith(_JKS):
        count = int.from_bytes(store[len(_JKS) : _JKS_HEAD], "big")
        entries = store[_JKS_HEAD : -hashlib.sha1().digest_size]
    else:
        added = public + b"\n" + added
    for pem in added.decode().split(ssl.PEM_FOOTER)[:-1]:
        certificate = ssl.PEM_cert_to_DER_cert(pem[pem.index(ssl.PEM_HEADER) :] + ssl.PEM_FOOTER)
        alias = hashlib.sha256(certificate).hexdigest().encode()
        entries += struct.pack(">IH", 2, len(alias)) + alias + bytes(8) + b"\0\5X.509"
        entries += struct.pack(">I", len(certificate)) + certificate
        count += 1
    made = _JKS + struct.pack(">I", count) + entries
    return made + hashlib.sha1(_JKS_SALT + made).digest()


def _mount(copies: Mapping[Path, bytes]) -> None:
    """Put these contents in the place of files, for this process and those that it starts."""
    libc, user, group = ctypes.CDLL(None, use_errno=True), os.getuid(), os.getgid()

    def call(what: str, *arguments: object) -> None:
        if getattr(libc, what)(*arguments) != 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

    place = Path("/")
    try:
        with tempfile.TemporaryDirectory(prefix="raftchaos-") as folder:  # a mount keeps its file until it ends
            try:
                call("unshare", _NEW_MOUNTS)
            except OSError:  # users may do it where they have all rights
                call("unshare", _NEW_MOUNTS | _NEW_USER)
                Path("/proc/self/setgroups").write_text("deny")
                Path("/proc/self/uid_map").write_text(f"{user} {user} 1")
                Path("/proc/self/gid_map").write_text(f"{group} {group} 1")
            call("mount", None, b"/", None, _PRIVATE, None)
            for number, (place, content) in enumerate(copies.items()):
                copy = Path(folder, str(number))
                copy.write_bytes(content)
                copy.chmod(0o644)  # a command of root may continue as another user
                call("mount", os.fsencode(copy), os.fsencode(place), None, _BIND, None)
    except OSError as error:
        raise MachineUnusable(
            f"the command was not started, as it would reach the real hosts: no mount at {place}: {error.strerror}",
            hint="run this as root, or allow user namespaces: `sysctl -a | grep userns` shows what forbids them",
        ) from None


def _check(host: str, address: str) -> None:
    """Raises MachineUnusable if a host is not found where the file says."""
    found = set()
    with contextlib.suppress(OSError):
        found = {str(one[4][0]).removeprefix("::ffff:") for one in socket.getaddrinfo(host, None)}
    if found != {address}:
        there = ", ".join(found) or "no address"
        raise MachineUnusable(
            f"the command was not started: it would find {host} at {there}, not at {address}",
            hint="let `files` come first in the line `hosts:` of /etc/nsswitch.conf, and stop nscd",
        )
