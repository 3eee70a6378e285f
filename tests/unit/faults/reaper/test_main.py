"""Tests of the real reaper process.

When the main process is killed, freezes or loses its lease, the reaper reverts each open record once.
"""

import contextlib
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common import limits
from raftchaos.common.records import wire
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.machine.pid_watch import WatchedProcess, process_start_time
from raftchaos.faults.reaper.main import EXIT_ALREADY_RUNNING, boot_clock
from tests.support.fakes.fake_proxy_process import FakeProxyProcess

RUN = "t/1/0/a/1"
KEY = RUN + "#0@web"
WAIT_SECONDS = 30 * limits.REVERT_BUDGET  # A reaper has to start first, possibly on a busy machine.
"""The time that a test waits for an event that is due within `limits.REVERT_BUDGET`."""

MAIN_SCRIPT = """
import sys, time
from pathlib import Path
from raftchaos.faults.journal.store import UndoJournal
journal = UndoJournal(Path(sys.argv[1]))
assert journal.try_lock()
if sys.argv[2] == "frozen-in-injection":
    print("holding", flush=True)
    time.sleep(60)
journal.unlock()
print("idle", flush=True)
time.sleep(60)
"""
PATIENT_REAPER_SCRIPT = """
import os
import raftchaos.faults.reaper.main as reaper
reaper.REAPER_LOCK_TIMEOUT = 60
os._exit(reaper.main())
"""
"""A reaper that does not kill the main process if the test is slow to release the journal after the lease's end."""


def wait_until(condition: Callable[[], Any], description: str, timeout: float = WAIT_SECONDS) -> None:
    deadline = time.monotonic() + timeout
    while not condition():
        assert time.monotonic() < deadline, f"not within {timeout} s: {description}"
        time.sleep(0.01)


class ReaperDriver:
    """A data directory with its undo journal, an idle main process, a reaper, and the proxy that it acts on."""

    def __init__(self, data_dir: Path, proxy: FakeProxyProcess) -> None:
        self.data_dir = data_dir
        self.proxy = proxy
        self.journal = UndoJournal(data_dir)
        self.children: list[subprocess.Popen[str]] = []

    def open_record(self, run: str = RUN, holder: str = "") -> str:
        key = run + "#0@web"
        step = {"do": "proxy.revert", "socket": str(self.proxy.path), "key": key, "fault": 0}
        with self.journal.lock(WAIT_SECONDS):
            self.journal.record_open(run, "continuous", [step], holder)
        self.proxy.on.add(key)
        return key

    def start_main(self, mode: str = "idle") -> subprocess.Popen[str]:
        main = self._child([sys.executable, "-c", MAIN_SCRIPT, str(self.data_dir), mode])
        assert main.stdout is not None
        assert main.stdout.readline().strip() in ("idle", "holding")
        return main

    def start_reaper(
        self, main: subprocess.Popen[str], *, lease: float = 60.0, is_patient: bool = False
    ) -> subprocess.Popen[str]:
        program = ["-c", PATIENT_REAPER_SCRIPT] if is_patient else ["-m", "raftchaos.faults.reaper.main"]
        command = [sys.executable, *program, "--data-dir", str(self.data_dir)]
        command += ["--main-pid", str(main.pid), "--lease-end", repr(boot_clock() + lease if lease else 0.0)]
        reaper = self._child(command)
        if lease > 1:
            wait_until(lambda: self.request(do="hello"), "the reaper is running")
        return reaper

    def request(self, **message: Any) -> dict[str, Any]:
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection, contextlib.suppress(OSError):
            connection.settimeout(WAIT_SECONDS)
            connection.connect(str(self.data_dir / "reaper.sock"))
            return wire.send_request(connection, {**message, "id": 1}, time.monotonic() + WAIT_SECONDS)
        return {}

    def reverted_by(self, run: str = RUN) -> str:
        return self.journal.records()[run].reverted_by

    def _child(self, command: list[str]) -> subprocess.Popen[str]:
        child = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, start_new_session=True)
        self.children.append(child)
        return child

    def close(self) -> None:
        for child in self.children:
            child.kill()
            child.communicate()
        self.journal.close()


@pytest.fixture
def world(data_dir: Path, proxy: FakeProxyProcess) -> Iterator[ReaperDriver]:
    driver = ReaperDriver(data_dir, proxy)
    yield driver
    driver.close()


def test_the_reaper_reverts_and_exits_after_the_main_process_is_killed(world: ReaperDriver) -> None:
    main = world.start_main()
    reaper = world.start_reaper(main)
    world.open_record()
    main.kill()
    wait_until(lambda: world.reverted_by() == "reaper", "the record is done")
    assert world.proxy.on == set()
    assert world.journal.records()[RUN].effects == ({"affected": 5, "bytes": 100},)
    assert reaper.wait(WAIT_SECONDS) == 0
    assert world.journal.epoch >= 1


def test_an_expired_lease_reverts_faults_without_killing_the_main_process(world: ReaperDriver) -> None:
    main = world.start_main()
    world.start_reaper(main)
    world.open_record()
    assert world.reverted_by() == ""
    assert world.request(do="lease", end=boot_clock() + 61)["ok"]
    reaper_end = world.request(do="hello")["lease_end"]
    assert reaper_end > boot_clock() + 50
    world.children[-1].kill()
    world.children[-1].wait()
    world.start_reaper(main, lease=0.5)
    wait_until(lambda: world.reverted_by() == "reaper", "the record is done")
    assert main.poll() is None
    assert world.proxy.on == set()


def test_a_frozen_main_process_survives_the_revert_at_the_end_of_its_lease(world: ReaperDriver) -> None:
    main = world.start_main()
    world.open_record()
    os.kill(main.pid, signal.SIGSTOP)
    world.start_reaper(main, lease=0.8)
    wait_until(lambda: world.reverted_by() == "reaper", "the record is done")
    os.kill(main.pid, signal.SIGCONT)
    assert main.poll() is None


def test_a_main_process_frozen_during_an_injection_is_killed(world: ReaperDriver) -> None:
    world.open_record()
    main = world.start_main("frozen-in-injection")
    os.kill(main.pid, signal.SIGSTOP)
    reaper = world.start_reaper(main, lease=0.8)
    wait_until(lambda: world.reverted_by() == "reaper", "the record is done")
    assert main.wait(WAIT_SECONDS) == -signal.SIGKILL
    assert reaper.wait(WAIT_SECONDS) == 0


def test_a_main_process_that_never_had_a_lease_is_not_considered_frozen(world: ReaperDriver) -> None:
    world.open_record()
    main = world.start_main()
    with world.journal.lock(1):  # A manual revert holds the lock in the same way.
        world.start_reaper(main, lease=0.0)
        wait_until(lambda: world.request(do="hello"), "the reaper has polled once")
    wait_until(lambda: world.reverted_by() == "reaper", "the record is done")
    assert main.poll() is None


def test_the_reaper_exits_after_the_main_process_even_if_the_journal_is_damaged(world: ReaperDriver) -> None:
    main = world.start_main()
    reaper = world.start_reaper(main)
    # If the reaper saw the record before the damage, it would keep trying to mark it as done for half a minute.
    reaper.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, reaper.pid, os.WSTOPPED)
    world.open_record()
    (world.data_dir / "undo" / "journal").write_bytes(b"something else")
    reaper.send_signal(signal.SIGCONT)
    main.kill()
    assert reaper.wait(WAIT_SECONDS) == 0


def test_a_new_lease_does_not_cover_records_of_an_expired_one(world: ReaperDriver) -> None:
    main = world.start_main()
    world.open_record()
    world.proxy.refusing = True
    world.start_reaper(main, lease=0.3)
    wait_until(lambda: world.proxy.asked, "the first try")
    assert world.request(do="lease", end=boot_clock() + 60)["ok"]
    world.open_record("t/1/1/a/1")
    world.proxy.refusing = False
    wait_until(lambda: world.reverted_by() == "reaper", "what was under the old lease is reverted")
    assert world.reverted_by("t/1/1/a/1") == ""
    assert world.proxy.on == {"t/1/1/a/1#0@web"}


def test_a_record_opened_after_the_lease_expired_is_reverted_too(world: ReaperDriver) -> None:
    main = world.start_main()
    world.start_reaper(main, lease=0.0)
    wait_until(lambda: world.journal.epoch == 1, "the first poll")
    world.open_record()
    wait_until(lambda: world.reverted_by() == "reaper", "the record is done")


def test_a_revert_is_retried_until_it_succeeds_even_without_the_main_process(world: ReaperDriver) -> None:
    main = world.start_main()
    reaper = world.start_reaper(main)
    world.open_record()
    world.proxy.silent = True
    main.kill()
    wait_until(lambda: len(world.proxy.asked) >= 2, "two tries")
    assert world.reverted_by() == ""
    assert reaper.poll() is None
    world.proxy.silent = False
    wait_until(lambda: world.reverted_by() == "reaper", "the record is done")
    assert reaper.wait(WAIT_SECONDS) == 0


def test_a_proxy_process_that_is_gone_has_no_faults(world: ReaperDriver) -> None:
    main = world.start_main()
    world.start_reaper(main)
    world.open_record()
    world.proxy.path.unlink()
    main.kill()
    wait_until(lambda: world.reverted_by() == "reaper", "the record is done")
    assert world.journal.records()[RUN].effects == ({"affected": 0},)


def test_a_record_that_is_done_is_left_alone(world: ReaperDriver) -> None:
    main = world.start_main()
    reaper = world.start_reaper(main)
    world.open_record()
    with world.journal.lock(WAIT_SECONDS):
        world.journal.mark_done(RUN, ({"affected": 1},), "main")
    main.kill()
    assert reaper.wait(WAIT_SECONDS) == 0
    assert world.proxy.asked == []
    assert world.reverted_by() == "main"


def test_only_one_reaper_runs_at_a_time(world: ReaperDriver) -> None:
    main = world.start_main()
    first = world.start_reaper(main)
    second = world.start_reaper(main, lease=0.0)
    assert second.wait(WAIT_SECONDS) == EXIT_ALREADY_RUNNING
    first.kill()
    first.wait()
    world.start_reaper(main)


def test_the_reaper_stops_on_request_but_not_while_a_record_is_open(world: ReaperDriver) -> None:
    main = world.start_main()
    reaper = world.start_reaper(main)
    world.open_record()
    assert "reverted" in world.request(do="stop")["error"]
    assert "still running" in world.request(do="retire")["error"]
    assert "unknown request" in world.request(do="dance")["error"]
    with world.journal.lock(WAIT_SECONDS):
        world.journal.mark_done(RUN, (), "main")
    # The reaper ignores the service manager's SIGTERM while the main process lives.
    os.kill(reaper.pid, signal.SIGTERM)
    assert world.request(do="stop")["ok"]
    assert reaper.wait(WAIT_SECONDS) == 0


def test_garbage_on_its_socket_changes_nothing(world: ReaperDriver) -> None:
    main = world.start_main()
    world.start_reaper(main)
    for garbage in (b"\xff" * 100, b"\0\0\0\1\xc1", b"\0\0\0\1\x01", b""):
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
            connection.connect(str(world.data_dir / "reaper.sock"))
            connection.sendall(garbage)
    assert world.request(do="hello")["main_pid"] == main.pid


def test_a_reused_pid_is_not_mistaken_for_the_main_process(world: ReaperDriver) -> None:
    other = world.start_main()
    earlier_process = WatchedProcess(other.pid, process_start_time(other.pid) - 1)
    assert not earlier_process.alive()
    earlier_process.kill()
    assert other.poll() is None
    current_process = WatchedProcess(other.pid, process_start_time(other.pid))
    assert current_process.alive()
    current_process.kill()
    other.wait()
    assert not current_process.alive()
    current_process.close()


def test_killing_the_main_process_kills_its_helpers_but_not_its_process_group(world: ReaperDriver) -> None:
    script = (
        "import subprocess, sys, time; p = subprocess.Popen(['sleep', '60']); print(p.pid, flush=True); time.sleep(60)"
    )
    with subprocess.Popen([sys.executable, "-c", script], stdout=subprocess.PIPE, text=True) as main:
        assert main.stdout is not None
        helper = int(main.stdout.readline())
        # The main process is in the process group of this test.
        watched = WatchedProcess(main.pid, process_start_time(main.pid))
        watched.kill()
        watched.close()
    wait_until(lambda: process_start_time(helper) == 0, "the helper is gone")


def test_a_record_held_by_the_main_process_ends_with_it_and_not_with_the_lease(world: ReaperDriver) -> None:
    main = world.start_main()
    world.open_record("own", f"{main.pid} {process_start_time(main.pid)}")
    world.open_record("other", f"{main.pid} 1")
    world.open_record()
    reaper = world.start_reaper(main, lease=0.3, is_patient=True)
    wait_until(lambda: world.reverted_by() == "reaper", "the record of the run is done")
    wait_until(lambda: world.reverted_by("other") == "reaper", "so is that of an earlier main")
    assert world.reverted_by("own") == ""
    world.open_record("later")
    wait_until(lambda: world.reverted_by("later") == "reaper", "what is opened without a lease is done")
    assert world.reverted_by("own") == ""
    assert not world.request(do="stop")["ok"], "the reaper stays while a fault is active"
    main.kill()
    wait_until(lambda: world.reverted_by("own") == "reaper", "the record of main's life is done")
    assert world.proxy.on == set()
    assert reaper.wait(WAIT_SECONDS) == 0


def test_a_held_record_that_is_open_at_a_shutdown_is_reverted_although_the_process_lives_on(
    world: ReaperDriver,
) -> None:
    main = world.start_main()  # After a reload, the new main process has the same PID and start time.
    holder = f"{main.pid} {process_start_time(main.pid)}"
    world.open_record(holder=holder)
    world.start_reaper(main, lease=0.0)
    wait_until(lambda: world.request(do="hello"), "the reaper is running")
    assert not world.request(do="stop")["ok"]
    later_key = world.open_record("later", holder=holder)
    wait_until(lambda: world.reverted_by() == "reaper", "the record is done")
    assert world.proxy.on == {later_key}
