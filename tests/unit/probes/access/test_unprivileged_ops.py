"""Tests of which files and addresses an experiment may open on a node, by any path or alias."""

import contextlib
import ctypes
import os
import socket
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.common.subprocesses import spawn
from raftchaos.common.system import syscalls
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.access.unprivileged_ops import (
    AddressBlockedError,
    read_ca_certificates,
    read_public_file,
    start_connect,
)
from tests.support.tls.server_certificates import write_certificate

EXCHANGE = 2  # RENAME_EXCHANGE


@pytest.fixture
def private(public: Path) -> Path:
    """A file of root in a folder that only root may enter."""
    folder = public / "private"
    folder.mkdir(mode=0o700)
    (folder / "key").write_text("secret")
    return folder / "key"


def test_a_world_readable_file_is_read_through_any_public_path(public: Path) -> None:
    (public / "text").write_text("a text")
    (public / "link").symlink_to("folder/../text")
    (public / "folder").mkdir(mode=0o755)
    (public / "far").symlink_to(public / "link")
    for name in ("text", "link", "far", "folder/../link"):
        assert read_public_file(str(public / name), 100)[1] == b"a text"
    assert read_public_file(str(public / "far"), 1)[1] == b"a"
    assert read_public_file("/proc/loadavg", 100)[1]


def test_a_private_file_is_refused_without_revealing_whether_it_exists(private: Path, public: Path) -> None:
    (public / "link").symlink_to(private)
    for max_bytes in (0, 10):
        for path in (private, private.parent / "nothing", public / "link"):
            with pytest.raises(PermissionError, match="world-readable"):
                read_public_file(str(path), max_bytes)
    (public / "own").write_text("x")
    (public / "own").chmod(0o640)
    assert read_public_file(str(public / "own"), 0)[1] == b""
    with pytest.raises(PermissionError):
        read_public_file(str(public / "own"), 10)


def test_process_files_in_proc_are_refused() -> None:
    """Neither command lines nor, through /proc, the files of other containers or in memory can be read."""
    memfd = syscalls.memfd_create("key")
    child = os.fork()
    if not child:
        threading.Event().wait(60)
        os._exit(0)
    try:
        child_paths = [f"/proc/{child}/{name}" for name in ("cmdline", "root/etc/passwd", f"fd/{memfd}")]
        for path in (*child_paths, "/proc/self/maps", "/proc/thread-self/maps"):
            for max_bytes in (0, 10):
                with pytest.raises(PermissionError):
                    read_public_file(path, max_bytes)
    finally:
        os.kill(child, 9)
        os.waitpid(child, 0)
        os.close(memfd)


@pytest.mark.parametrize("kind", ["fifo", "device", "folder", "loop"])
def test_anything_but_a_regular_file_is_refused_without_blocking(public: Path, kind: str) -> None:
    path = public / kind
    if kind == "fifo":
        os.mkfifo(path)
    elif kind == "device":
        path.symlink_to("/dev/zero")
    elif kind == "folder":
        path.mkdir()
    else:
        path.symlink_to(path)
    with pytest.raises(OSError, match=r"not a regular file|symbolic links"):
        read_public_file(str(path), 10)


@pytest.fixture
def swapping(private: Path, public: Path) -> Iterator[str]:
    """A link that alternates between a world-readable file and root's private file."""
    (public / "open").write_text("public")
    (public / "a").symlink_to("open")
    (public / "b").symlink_to(private)
    libc = ctypes.CDLL(None)
    stop = threading.Event()
    names = os.fsencode(public / "a"), os.fsencode(public / "b")

    def swap() -> None:
        while not stop.is_set():
            libc.renameat2(-100, names[0], -100, names[1], EXCHANGE)

    thread = threading.Thread(target=swap)
    thread.start()
    yield str(public / "a")
    stop.set()
    thread.join()


def test_swapping_a_link_during_the_check_does_not_expose_a_private_file(swapping: str) -> None:
    contents = set()
    for _ in range(2_000):
        with contextlib.suppress(OSError):
            contents.add(read_public_file(swapping, 10)[1])
    assert contents == {b"public"}


def test_a_ca_file_that_protects_a_secret_must_not_be_writable_by_others(public: Path) -> None:
    """Otherwise any user with an account on the node could vouch for the host."""
    path, _ = write_certificate(public, "shop.example")
    Path(path).chmod(0o644)
    assert "BEGIN" in read_ca_certificates(path, protects_secret=True, public=True)
    Path(path).chmod(0o666)
    assert "BEGIN" in read_ca_certificates(path, protects_secret=False, public=True)
    with pytest.raises(PermissionError, match="other users can change the file"):
        read_ca_certificates(path, protects_secret=True, public=True)
    (public / "text").write_text("no certificate")
    with pytest.raises(OSError, match="contains no certificates"):
        read_ca_certificates(str(public / "text"), protects_secret=False)


@pytest.mark.parametrize("host", ["127.0.0.1", "127.0.0.9", "0.0.0.0", "::ffff:127.0.0.1", "::ffff:127.0.0.9"])
def test_the_ports_of_the_peer_are_closed_by_all_their_addresses(host: str) -> None:
    with socket.create_server(("", 0)) as listener:
        port = listener.getsockname()[1]
        start_connect(host, port, ProbePolicy()).close()
        with pytest.raises(AddressBlockedError, match="a port of this peer"):
            start_connect(host, port, ProbePolicy(blocked_ports=frozenset([port])))


@pytest.mark.root
def test_the_ports_of_the_peer_are_closed_by_a_second_address_of_an_interface() -> None:
    """The kernel then uses the first address as the source."""
    code = """if True:
        import socket
        from raftchaos.probes.access.interface import ProbePolicy
        from raftchaos.probes.access.unprivileged_ops import AddressBlockedError, start_connect
        with socket.create_server(("", 7480)):
            for host in ("192.0.2.1", "192.0.2.2", "::ffff:192.0.2.2"):
                start_connect(host, 7480, ProbePolicy()).close()
                try:
                    start_connect(host, 7480, ProbePolicy(blocked_ports=frozenset([7480])))
                except AddressBlockedError:
                    print("closed")
    """
    assert printed_with_addresses(code, "192.0.2.1", "192.0.2.2").split() == 3 * ["closed"]


@pytest.mark.root
def test_a_link_local_address_is_closed_unless_the_operator_allows_it() -> None:
    code = """if True:
        import socket
        from raftchaos.probes.access.interface import ProbePolicy
        from raftchaos.probes.access.unprivileged_ops import AddressBlockedError, start_connect
        with socket.create_server(("", 7480)):
            start_connect("169.254.0.7", 7480, ProbePolicy(allow_link_local=True)).close()
            try:
                start_connect("169.254.0.7", 7480, ProbePolicy())
            except AddressBlockedError as error:
                print(error)
    """
    assert "to allow it, start the peer with --probe-link-local" in printed_with_addresses(code, "169.254.0.7")


def printed_with_addresses(code: str, *addresses: str) -> str:
    """Run Python code in a new network namespace with these loopback addresses, and return its output."""
    setup_lines = ["from tests.support import rtnetlink", "rtnetlink.bring_up('lo')"]
    setup_lines += [f"rtnetlink.add_address('lo', '{address}/24')" for address in addresses]
    process = subprocess.run(
        ["unshare", "--net", *spawn.python_command("-c", "\n".join([*setup_lines, code]))],
        env=spawn.inherited_environment(),
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert process.returncode == 0, process.stderr
    return process.stdout


@pytest.mark.root
def test_the_same_port_of_another_machine_is_open() -> None:
    """Nobody has the address, so the connection stays pending."""
    code = """if True:
        from raftchaos.probes.access.interface import ProbePolicy
        from raftchaos.probes.access.unprivileged_ops import start_connect
        from tests.support import rtnetlink
        rtnetlink.add_route("lo", "198.51.100.0/24")
        start_connect("198.51.100.1", 7480, ProbePolicy(blocked_ports=frozenset([7480]))).close()
        print("open")
    """
    assert printed_with_addresses(code, "192.0.2.1") == "open\n"
