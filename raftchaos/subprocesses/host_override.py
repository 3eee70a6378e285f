"""Execution of a command with overridden host addresses and additional trusted certificates.

The command gets its own mount namespace, in which modified copies are bind-mounted over `/etc/hosts` and the trust
stores. Other processes are unaffected, and nothing remains after the command exits.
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

from raftchaos.errors import HostEnvironmentError, UsageError

_HOSTS_FILE: Final = Path("/etc/hosts")
_SYSTEM_CA_BUNDLES: Final = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian, Alpine, Arch
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",  # Fedora
    "/etc/ssl/ca-bundle.pem",  # SUSE
)
_CA_BUNDLE_VARIABLES: Final = (
    "SSL_CERT_FILE",
    "REQUESTS_CA_BUNDLE",
    "CURL_CA_BUNDLE",
    "AWS_CA_BUNDLE",
    "NODE_EXTRA_CA_CERTS",
    "GIT_SSL_CAINFO",
    "GRPC_DEFAULT_SSL_ROOTS_FILE_PATH",
)
"""The environment variables that point a client to a CA bundle other than its built-in one."""

_CLONE_NEWNS: Final = 0x0002_0000  # From linux/sched.h.
_CLONE_NEWUSER: Final = 0x1000_0000
_MS_BIND: Final = 0x1000  # From linux/mount.h.
_MS_PRIVATE_RECURSIVE: Final = 0x4_0000 | 0x4000  # MS_PRIVATE | MS_REC

_JKS_MAGIC: Final = bytes.fromhex("feedfeed00000002")  # The start of a Java KeyStore (JKS), version 2.
_JKS_HEADER_BYTES: Final = len(_JKS_MAGIC) + 4  # The magic is followed by the number of entries.
# A JKS file ends with the SHA-1 digest of its password, a fixed phrase and its content. "changeit" is the default
# password of all Java trust stores.
_JKS_SALT: Final = "changeit".encode("utf-16-be") + b"Mighty Aphrodite"
_JKS_TRUSTED_CERTIFICATE_TAG: Final = 2


def exec_with_overrides(
    command: Sequence[str], hosts: Mapping[str, str], trusted: Sequence[str], extra_stores: Iterable[Path]
) -> NoReturn:
    """Replace this process with a command that sees the overridden host addresses and the additional certificates.

    Args:
        hosts: The address to which each overridden host name resolves.
        trusted: Additional certificates (PEM) for the command to trust.
        extra_stores: CA files that the command reads in addition to the system's. They also get the certificates.

    Raises:
        HostEnvironmentError: The overrides cannot be applied, so the command would reach the real hosts.
        UsageError: A CA file cannot be read, or the command cannot be started.
    """
    bundles = system_ca_bundles()
    bundle_variables = {name: os.environ.get(name) or bundles[0] for name in _CA_BUNDLE_VARIABLES}
    stores = {Path(path).resolve() for path in [*bundle_variables.values(), *bundles, *map(str, extra_stores)]}
    extra_pem = "\n".join(trusted).encode()
    system_pem = Path(bundles[0]).read_bytes()
    try:
        copies = {_HOSTS_FILE: "\n".join(_override_hosts(_HOSTS_FILE.read_text(), hosts)).encode()}
        copies |= {store: store.read_bytes() + b"\n" + extra_pem for store in stores}
        copies |= {
            store: _extend_java_keystore(store.read_bytes(), system_pem, extra_pem) for store in _find_java_keystores()
        }
    except OSError as error:
        raise UsageError(
            f"cannot read {error.filename}: {error.strerror}; expected a file of CA certificates"
        ) from None
    _bind_mount_copies(copies)
    for host, address in hosts.items():
        _check_resolution(host, address)
    no_proxy = ",".join(filter(None, [os.environ.get("no_proxy") or os.environ.get("NO_PROXY"), *hosts]))
    exec_command(command, {**os.environ, **bundle_variables, "no_proxy": no_proxy, "NO_PROXY": no_proxy})


def exec_command(command: Sequence[str], environment: Mapping[str, str]) -> NoReturn:
    """Replace this process with a command. Raises UsageError if it cannot be started."""
    # Python ignores these signals. Restore their default actions, or the command would ignore them too.
    for signal_number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(signal_number, signal.SIG_DFL)
    try:
        os.execvpe(command[0], list(command), environment)
    except OSError as error:
        raise UsageError(f"cannot start {command[0]}: {error.strerror}") from None


def system_ca_bundles() -> list[str]:
    """Return the paths of this machine's CA bundles. Raises HostEnvironmentError if there is none."""
    bundles = [path for path in _SYSTEM_CA_BUNDLES if os.path.exists(path)]
    if not bundles:
        raise HostEnvironmentError(
            f"this machine has no CA bundle, such as {_SYSTEM_CA_BUNDLES[0]}",
            hint="install the package ca-certificates",
        )
    return bundles


def write_trust_stores(folder: Path, trusted: bytes) -> None:
    """Write certificates (PEM) to the world-readable files `ca-certificates.crt` and, for Java, `cacerts`.

    Raises:
        HostEnvironmentError: The files cannot be written.
    """
    try:
        folder.mkdir(exist_ok=True)
        folder.chmod(0o755)
        for name, content in (("ca-certificates.crt", trusted), ("cacerts", _extend_java_keystore(b"", b"", trusted))):
            (folder / name).write_bytes(content)
            (folder / name).chmod(0o644)
    except OSError as error:
        raise HostEnvironmentError(f"cannot write to {folder}: {error.strerror}") from None


def _override_hosts(text: str, hosts: Mapping[str, str]) -> Iterator[str]:
    """Yield the lines of a hosts file, changed so that the given hosts resolve only to the given addresses."""
    for line in text.splitlines():
        address, *names = line.partition("#")[0].split() or [""]
        if other_names := [name for name in names if name.lower() not in hosts]:
            yield " ".join([address, *other_names])
    for host, address in hosts.items():
        yield f"{address} {host}"
        if ":" not in address:  # Without an IPv6 entry, the resolver would ask DNS for one.
            yield f"::ffff:{address} {host}"
    yield ""


def _find_java_keystores() -> set[Path]:
    """Return the trust stores of the Java installations on `PATH` and in `JAVA_HOME`."""
    homes = {Path(directory, "java").resolve().parent.parent for directory in os.get_exec_path()}
    if java_home := os.environ.get("JAVA_HOME"):
        homes.add(Path(java_home))
    candidates = (home / lib_dir / "security/cacerts" for home in homes for lib_dir in ("lib", "jre/lib"))
    return {store.resolve() for store in candidates if os.path.isfile(store)}


def _extend_java_keystore(store: bytes, system_pem: bytes, extra_pem: bytes) -> bytes:
    """Return the Java KeyStore `store` with the certificates of `extra_pem` added.

    If `store` is not in the JKS format, it is ignored, and the result has the certificates of `system_pem` and
    `extra_pem`.
    """
    count = 0
    entries = b""
    if store.startswith(_JKS_MAGIC):
        count = int.from_bytes(store[len(_JKS_MAGIC) : _JKS_HEADER_BYTES], "big")
        entries = store[_JKS_HEADER_BYTES : -hashlib.sha1().digest_size]
    else:
        extra_pem = system_pem + b"\n" + extra_pem
    for pem in extra_pem.decode().split(ssl.PEM_FOOTER)[:-1]:
        certificate = ssl.PEM_cert_to_DER_cert(pem[pem.index(ssl.PEM_HEADER) :] + ssl.PEM_FOOTER)
        alias = hashlib.sha256(certificate).hexdigest().encode()
        # An entry holds its tag, alias, timestamp (zero), certificate type and certificate.
        entries += struct.pack(">IH", _JKS_TRUSTED_CERTIFICATE_TAG, len(alias)) + alias + bytes(8) + b"\0\5X.509"
        entries += struct.pack(">I", len(certificate)) + certificate
        count += 1
    content = _JKS_MAGIC + struct.pack(">I", count) + entries
    return content + hashlib.sha1(_JKS_SALT + content).digest()


def _bind_mount_copies(copies: Mapping[Path, bytes]) -> None:
    """Enter a new mount namespace, and bind-mount the given content over each path."""
    libc = ctypes.CDLL(None, use_errno=True)
    uid = os.getuid()
    gid = os.getgid()

    def call_libc(function_name: str, *arguments: object) -> None:
        if getattr(libc, function_name)(*arguments) != 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

    target = Path("/")
    try:
        # The copies remain accessible through their bind mounts after this directory is removed.
        with tempfile.TemporaryDirectory(prefix="raftchaos-") as folder:
            try:
                call_libc("unshare", _CLONE_NEWNS)
            except OSError:  # An unprivileged user needs a user namespace to create a mount namespace.
                call_libc("unshare", _CLONE_NEWNS | _CLONE_NEWUSER)
                Path("/proc/self/setgroups").write_text("deny")
                Path("/proc/self/uid_map").write_text(f"{uid} {uid} 1")
                Path("/proc/self/gid_map").write_text(f"{gid} {gid} 1")
            call_libc("mount", None, b"/", None, _MS_PRIVATE_RECURSIVE, None)
            for index, (target, content) in enumerate(copies.items()):
                copy = Path(folder, str(index))
                copy.write_bytes(content)
                # The copy must stay readable if the command switches from root to another user.
                copy.chmod(0o644)
                call_libc("mount", os.fsencode(copy), os.fsencode(target), None, _MS_BIND, None)
    except OSError as error:
        raise HostEnvironmentError(
            f"the command was not started, as it would reach the real hosts: cannot mount over {target}: "
            f"{error.strerror}",
            hint="run this as root, or allow user namespaces: `sysctl -a | grep userns` shows what forbids them",
        ) from None


def _check_resolution(host: str, address: str) -> None:
    """Raise HostEnvironmentError unless the host resolves to exactly this address."""
    resolved = set()
    with contextlib.suppress(OSError):
        resolved = {str(ip).removeprefix("::ffff:") for *_, (ip, *_) in socket.getaddrinfo(host, None)}
    if resolved != {address}:
        actual = ", ".join(resolved) or "no address"
        raise HostEnvironmentError(
            f"the command was not started: {host} would resolve to {actual} instead of {address}",
            hint="put `files` first in the `hosts:` line of /etc/nsswitch.conf, and stop nscd",
        )
