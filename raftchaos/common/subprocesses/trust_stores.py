"""Making one command trust additional certificates, without changing which others it trusts.

Modified copies are bind-mounted over the CA files in a new mount namespace, so other processes are unaffected and
nothing remains afterwards. Where namespaces are forbidden, environment variables point to the copies, but fewer clients
follow those.

Only those variables are set that replace a client's default. `REQUESTS_CA_BUNDLE`, `CURL_CA_BUNDLE`, `AWS_CA_BUNDLE`
and `GIT_SSL_CAINFO` would also replace the CA that a program has configured for one of its own servers.
"""

import ctypes
import glob
import hashlib
import os
import ssl
import struct
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftchaos.common.errors import HostEnvironmentError, UsageError
from raftchaos.common.system import portability

SYSTEM_CA_BUNDLES: Final = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian, Alpine, Arch
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",  # Fedora
    "/etc/ssl/ca-bundle.pem",  # SUSE
)
DEFAULT_BUNDLE_VARIABLES: Final = ("SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS", "GRPC_DEFAULT_SSL_ROOTS_FILE_PATH")
"""The environment variables that point a client to a CA bundle, unless the program has chosen one."""
BUNDLE_VARIABLES: Final = (
    *DEFAULT_BUNDLE_VARIABLES,
    "REQUESTS_CA_BUNDLE",
    "CURL_CA_BUNDLE",
    "AWS_CA_BUNDLE",
    "GIT_SSL_CAINFO",
)
PACKAGE_BUNDLES: Final = (
    "certifi/cacert.pem",
    "pip/_vendor/certifi/cacert.pem",
    "botocore/cacert.pem",
    "httplib2/cacerts.txt",
    "stripe/data/ca-certificates.crt",
)
"""The CA bundles that Python packages use instead of the system's."""
_HOME_PREFIXES: Final = (
    ".local",
    ".pyenv/versions/*",
    ".cache/pypoetry/virtualenvs/*",
    ".local/share/virtualenvs/*",
    ".virtualenvs/*",
)
"""The Python installations in a home directory that a launcher such as `poetry run` may choose."""
_PROJECT_PREFIXES: Final = (".venv", "venv", ".tox/*")
_MAX_SHEBANG_BYTES: Final = 256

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


@dataclass(frozen=True, slots=True)
class TrustStores:
    """The files from which a command may read the certificates that it trusts."""

    environment: Mapping[str, str]
    """The environment of the command."""
    bundles: frozenset[Path]
    """The files in PEM format."""
    java_keystores: frozenset[Path]

    @classmethod
    def find(
        cls, command: Sequence[str], environment: Mapping[str, str], directory: Path, ca_files: Iterable[Path]
    ) -> TrustStores:
        """Find the stores of a command that runs in `directory`. `ca_files` are further bundles that it reads."""
        paths = [
            *map(Path, system_ca_bundles()),
            *ca_files,
            *configured_bundles(environment, directory).values(),
            *_find_package_bundles(command, environment, directory),
        ]
        bundles = frozenset(path.resolve() for path in paths)
        return cls(environment, bundles, frozenset(_find_java_keystores(environment)))

    def extended_copies(self, certificates: str) -> dict[Path, bytes]:
        """Return the content of each store with certificates (PEM) added. Raises UsageError if one is unreadable."""
        extra_pem = certificates.encode()
        try:
            system_pem = Path(system_ca_bundles()[0]).read_bytes()
            copies = {bundle: bundle.read_bytes() + b"\n" + extra_pem for bundle in self.bundles}
            for store in self.java_keystores:
                copies[store] = extend_java_keystore(store.read_bytes(), system_pem, extra_pem)
        except OSError as error:
            raise UsageError(
                f"cannot read {error.filename}: {error.strerror}; expected a file of CA certificates"
            ) from None
        return copies

    def environment_for_mounts(self) -> dict[str, str]:
        """Return the environment for a command that sees the copies in place of the stores."""
        defaults = {name: self.environment.get(name) or system_ca_bundles()[0] for name in DEFAULT_BUNDLE_VARIABLES}
        return {**self.environment, **defaults}

    def write_copies(self, copies: Mapping[Path, bytes], folder: Path, directory: Path) -> dict[str, str]:
        """Write the copies to a folder, and return the environment that points a command in `directory` to them."""

        def write_copy(name: str, store: Path) -> str:
            (folder / name).write_bytes(copies[store])
            (folder / name).chmod(0o644)
            return str(folder / name)

        folder.chmod(0o755)  # The command may switch to another user.
        environment = self.environment_for_mounts()
        for name, bundle in configured_bundles(environment, directory).items():
            environment[name] = write_copy(name, bundle.resolve())
        if self.java_keystores:
            option = f"-Djavax.net.ssl.trustStore={write_copy('cacerts', min(self.java_keystores))}"
            # The last occurrence of an option counts, so the user's own setting wins.
            environment["JAVA_TOOL_OPTIONS"] = f"{option} {environment.get('JAVA_TOOL_OPTIONS', '')}".strip()
        return environment


def configured_bundles(environment: Mapping[str, str], directory: Path) -> dict[str, Path]:
    """Return the existing CA bundles that an environment names, by variable. Paths are relative to `directory`."""
    paths = {name: directory / environment[name] for name in BUNDLE_VARIABLES if environment.get(name)}
    return {name: path for name, path in paths.items() if os.path.isfile(path)}


def system_ca_bundles() -> list[str]:
    """Return the paths of this machine's CA bundles. Raises HostEnvironmentError if there is none."""
    bundles = [path for path in SYSTEM_CA_BUNDLES if os.path.exists(path)]
    if not bundles:
        raise HostEnvironmentError(
            f"this machine has no CA bundle, such as {SYSTEM_CA_BUNDLES[0]}",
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
        for name, content in (("ca-certificates.crt", trusted), ("cacerts", extend_java_keystore(b"", b"", trusted))):
            (folder / name).write_bytes(content)
            (folder / name).chmod(0o644)
    except OSError as error:
        raise HostEnvironmentError(f"cannot write to {folder}: {error.strerror}") from None


def _find_package_bundles(command: Sequence[str], environment: Mapping[str, str], directory: Path) -> list[Path]:
    """Return the bundles of Python packages in the installations that the command is likely to use."""
    search_path = os.get_exec_path(environment)
    paths = [directory / word for word in command if os.sep in word]
    paths += [Path(folder, command[0]) for folder in search_path]
    programs = [path for path in paths if os.path.isfile(path)]
    programs += [interpreter for program in programs if (interpreter := _read_shebang(program))]
    program_folders = [*map(Path, search_path), *(program.parent for program in programs)]
    prefixes = {glob.escape(str(folder.parent)) for folder in program_folders}
    prefixes |= {glob.escape(environment[name]) for name in ("VIRTUAL_ENV", "CONDA_PREFIX") if environment.get(name)}
    prefixes |= {f"{glob.escape(environment.get('HOME', '/'))}/{pattern}" for pattern in _HOME_PREFIXES}
    prefixes |= {f"{glob.escape(str(directory))}/{pattern}" for pattern in _PROJECT_PREFIXES}
    package_folders = {
        Path(folder) for prefix in prefixes for folder in glob.glob(f"{prefix}/lib*/python3*/*-packages")
    }
    package_folders |= {directory / folder for folder in environment.get("PYTHONPATH", "").split(os.pathsep)}
    candidates = (folder / bundle for folder in package_folders for bundle in PACKAGE_BUNDLES)
    return [file for file in candidates if os.path.isfile(file) and os.access(file, os.R_OK)]


def _read_shebang(program: Path) -> Path | None:
    """Return the interpreter that a script names, or None for any other file."""
    if not os.access(program, os.R_OK):
        return None
    with program.open("rb") as file:
        first_line = file.readline(_MAX_SHEBANG_BYTES)
    words = first_line.removeprefix(b"#!").split()
    return Path(os.fsdecode(words[0])) if first_line.startswith(b"#!") and words and b"\0" not in first_line else None


def _find_java_keystores(environment: Mapping[str, str]) -> set[Path]:
    """Return the trust stores of the Java installations on `PATH` and in `JAVA_HOME`."""
    homes = {Path(directory, "java").resolve().parent.parent for directory in os.get_exec_path(environment)}
    if java_home := environment.get("JAVA_HOME"):
        homes.add(Path(java_home))
    candidates = (home / lib_dir / "security/cacerts" for home in homes for lib_dir in ("lib", "jre/lib"))
    return {store.resolve() for store in candidates if os.path.isfile(store)}


def extend_java_keystore(store: bytes, system_pem: bytes, extra_pem: bytes) -> bytes:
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


def can_mount_copies(copies: Mapping[Path, bytes]) -> bool:
    """Return whether `mount_copies` would succeed. It is tried in a child, because a failure cannot be undone."""
    pid = os.fork()
    if pid == 0:
        exit_code = 1
        try:
            mount_copies(copies)
            exit_code = 0
        finally:
            os._exit(exit_code)
    _, status = os.waitpid(pid, 0)
    return status == 0


def mount_copies(copies: Mapping[Path, bytes]) -> None:
    """Enter a new mount namespace, and bind-mount the given content over each path.

    The process must have only one thread. Raises HostEnvironmentError.
    """
    if not portability.IS_LINUX:
        raise HostEnvironmentError(
            "the command was not started, as it would reach the real hosts: pointing them at the proxies needs Linux",
            hint="start the command yourself, and point it at the addresses in `raftchaos proxy list`",
        )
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
