"""The supervisor: the process that starts a command, responds to its `connect()` calls, and stops its descendants.

It is a child subreaper, so even a daemon that detaches remains its descendant. It exits when it has no descendants
left, unless the command is to be repeated. If its client dies, a foreground command continues with direct connections,
and any other command is stopped.

    python -m raftchaos.capture.supervisor start CHANNEL_FD BACKUP_FD
    python -m raftchaos.capture.supervisor succeed BACKUP_FD

The supervisor sends the filter's descriptors to the *backup* socket, whose other end the client holds. If the
supervisor is killed, the client passes that end to a successor, which lets all calls proceed.
"""

import contextlib
import ctypes
import errno
import os
import select
import signal
import socket
import sys
import time
from collections.abc import Callable
from pathlib import Path
from subprocess import SubprocessError
from typing import Any, Final
lazy from tempfile import TemporaryDirectory

from msgspec.structs import replace
lazy import psutil

from raftchaos.capture.interceptor import Interceptor
from raftchaos.capture.messages import (
    MAX_MESSAGE_BYTES,
    ClientMessage,
    Exited,
    ForwardSignal,
    Idle,
    PassedUntouched,
    ResumeAt,
    RouteAnswer,
    SqliteAnswer,
    SqliteEvent,
    SqliteRenewal,
    Start,
    Started,
    StartFailed,
    Stop,
    SupervisorMessage,
)
from raftchaos.capture.notifications import Notifications, SystemCall, create_call_table, install_filter
from raftchaos.capture.sqlite_locks import SqliteLocks
from raftchaos.capture.unavailable import CaptureUnavailable, UnavailableReason
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.records.frames import encode_frame, frame_receiver
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system import portability
lazy from raftchaos.common.subprocesses.trust_stores import TrustStores, can_mount_copies, mount_copies

FORWARDED_SIGNALS: Final = (
    signal.SIGHUP,
    signal.SIGINT,
    signal.SIGQUIT,
    signal.SIGTERM,
    signal.SIGUSR1,
    signal.SIGUSR2,
    signal.SIGALRM,
    signal.SIGWINCH,
)
"""The signals that the client of a foreground command passes on."""
_TERMINAL_SIGNALS: Final = (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGWINCH)
_SAME_SIGNAL_SECONDS: Final = 1.0
"""If the client reports a signal this soon after the supervisor got it too, it was sent to the whole process group."""
_ORPHAN_GRACE_SECONDS: Final = 2.0
"""The time between SIGTERM and SIGKILL for a command whose client has died."""
_KILL_INTERVAL_SECONDS: Final = 0.05
"""SIGKILL is repeated, because a process can fork while its siblings are being killed."""
_FLUSH_TIMEOUT_SECONDS: Final = 5.0
_MAX_REPORT_BACKLOG_BYTES: Final = 1024 * 1024
"""Reports of untouched connections and of SQLite are dropped while the client is this far behind."""
_READ_BYTES: Final = 64 * 1024
_PR_SET_CHILD_SUBREAPER: Final = 36


def become_subreaper() -> None:
    """Make orphaned descendants the children of this process. Only Linux can do that."""
    if portability.IS_LINUX:
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


class Supervisor:
    """The event loop of the supervisor."""

    def __init__(self, channel: socket.socket, backup: socket.socket) -> None:
        self._channel = channel
        self._backup = backup
        self._is_client_alive = True
        self._outbox = bytearray()
        self._receive = frame_receiver(ClientMessage, self._handle_message, MAX_MESSAGE_BYTES)  # type: ignore[arg-type]
        self._is_foreground = False
        self._is_repeated = False
        self._command: spawn.Process | None = None
        self._interceptor: Interceptor | None = None
        self._sqlite: SqliteLocks | None = None
        self._trust_folder: Path | None = None
        self._cleanup = contextlib.ExitStack()
        self._is_finished = False
        self._kill_at: float | None = None
        self._resume_at: float | None = None
        self._signal_times: dict[int, float] = {}
        self._wakeup_fd, wakeup_write_fd = os.pipe()
        os.set_blocking(wakeup_write_fd, False)
        signal.set_wakeup_fd(wakeup_write_fd, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, self._note_signal)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGCHLD])
        _catch_signals(self._note_signal)
        channel.setblocking(False)

    def run(self) -> None:
        """Serve until the command and all of its descendants have exited."""
        with self._cleanup:
            while not self._is_finished:
                self._handle_events()
                self._flush()
        with contextlib.suppress(OSError):  # The client is gone.
            self._channel.settimeout(_FLUSH_TIMEOUT_SECONDS)
            self._channel.sendall(self._outbox)

    def _handle_events(self) -> None:
        interceptor = self._interceptor
        sqlite = self._sqlite
        poller = select.poll()
        poller.register(self._wakeup_fd, select.POLLIN)
        if self._is_client_alive:
            poller.register(self._channel, select.POLLIN | (select.POLLOUT if self._outbox else 0))
        if interceptor is not None and not interceptor.notifications.is_full:
            poller.register(interceptor.notifications.fd, select.POLLIN)
        events = dict(poller.poll(self._timeout_ms()))
        if self._channel.fileno() in events:
            self._read_channel()
        if interceptor is not None and sqlite is not None:
            is_notified = events.get(interceptor.notifications.fd, 0) & select.POLLIN
            if is_notified and (call := interceptor.notifications.receive()) is not None:
                (interceptor if call.system_call is SystemCall.CONNECT else sqlite).handle_call(call)
            interceptor.expire_queries()
            sqlite.expire_queries()
        if self._wakeup_fd in events:
            received_signals = os.read(self._wakeup_fd, _READ_BYTES)
            if signal.SIGTERM in received_signals and not self._is_foreground:
                self._stop_for_good()
            self._reap_children()
        if self._kill_at is not None and self._kill_at <= time.monotonic():
            self._kill_at = time.monotonic() + _KILL_INTERVAL_SECONDS
            _signal_descendants(signal.SIGKILL)
        if self._resume_at is not None and self._resume_at <= time.monotonic():
            self._resume_at = None
            _signal_descendants(signal.SIGCONT)

    def _timeout_ms(self) -> float | None:
        query_deadlines = [handler.next_deadline for handler in (self._interceptor, self._sqlite) if handler]
        deadlines = [
            deadline for deadline in (self._kill_at, self._resume_at, *query_deadlines) if deadline is not None
        ]
        return max(0.0, min(deadlines) - time.monotonic()) * 1000 if deadlines else None

    def _note_signal(self, number: int, _frame: object) -> None:
        self._signal_times[number] = time.monotonic()

    # ---- The channel to the client

    def _send(self, message: SupervisorMessage) -> None:
        is_report = isinstance(message, PassedUntouched | SqliteEvent)
        if self._is_client_alive and not (is_report and len(self._outbox) > _MAX_REPORT_BACKLOG_BYTES):
            self._outbox += encode_frame(message)

    def _send_at_once(self, message: SupervisorMessage) -> None:
        self._send(message)
        self._flush()

    def _flush(self) -> None:
        if self._outbox:
            # A closed channel is noticed when it is read.
            with contextlib.suppress(BlockingIOError, ConnectionError):
                del self._outbox[: self._channel.send(self._outbox)]

    def _read_channel(self) -> None:
        try:
            data = self._channel.recv(_READ_BYTES)
        except BlockingIOError:
            return
        except ConnectionError:
            data = b""
        if data:
            self._receive(data)
            return
        self._is_client_alive = False
        self._outbox.clear()
        if self._interceptor is not None:
            self._interceptor.disconnect_router()
        if self._sqlite is not None:
            self._sqlite.disconnect_client()
        if not self._is_foreground:
            self._stop_for_good()

    def _handle_message(self, message: ClientMessage) -> None:
        match message:
            case Start():
                self._start(message)
            case RouteAnswer() if self._interceptor is not None:
                self._interceptor.handle_answer(message)
            case SqliteAnswer() if self._sqlite is not None:
                self._sqlite.handle_answer(message)
            case SqliteRenewal() if self._sqlite is not None:
                self._sqlite.renew_lease()
            case ForwardSignal():
                self._forward_signal(message.number)
            case Stop():
                self._stop(message.grace_seconds)
            case ResumeAt():
                self._resume_at = message.deadline

    # ---- The command

    def _start(self, request: Start) -> None:
        self._is_foreground = request.is_foreground
        self._is_repeated = request.is_repeated
        become_subreaper()
        self._signal_times.clear()  # The command cannot have got these signals.
        try:
            if request.certificates:
                request = self._extend_trust(request)
            self._command = self._start_captured(request) if request.is_captured else _start_command(request)
        except CaptureUnavailable as error:
            self._send(StartFailed(unavailable=error.reason))
        except RaftchaosError as error:
            self._send(StartFailed(problem=str(error)))
        except OSError as error:
            self._send(StartFailed(error_number=error.errno or errno.EINVAL))
        else:
            self._send(Started(self._command.pid, has_partial_trust=self._trust_folder is not None))
        self._is_finished = self._command is None
        if request.is_repeated:
            return
        # A reader of the command's output must see its end when the command closes it.
        for fd in request.inherited_fds:
            os.close(fd)
        with open(os.devnull, "r+b") as null:
            for stream_fd in range(3):
                os.dup2(null.fileno(), stream_fd)

    def _extend_trust(self, request: Start) -> Start:
        """Prepare the trust stores, and return the request with the environment that goes with them."""
        directory = Path(os.fsdecode(request.directory))
        stores = TrustStores.find(
            [os.fsdecode(word) for word in request.command],
            {os.fsdecode(name): os.fsdecode(value) for name, value in request.environment},
            directory,
            [Path(os.fsdecode(file)) for file in request.ca_files],
        )
        copies = stores.extended_copies(request.certificates)
        if can_mount_copies(copies):
            mount_copies(copies)
            environment = stores.environment_for_mounts()
        else:
            self._trust_folder = Path(self._cleanup.enter_context(TemporaryDirectory(prefix="raftchaos-")))
            environment = stores.write_copies(copies, self._trust_folder, directory)
        encoded_environment = tuple((os.fsencode(name), os.fsencode(value)) for name, value in environment.items())
        return replace(request, environment=encoded_environment)

    def _start_captured(self, request: Start) -> spawn.Process:
        parent_end, child_end = socket.socketpair()

        def install_in_child() -> None:
            try:
                socket.send_fds(child_end, [b"\0"], [install_filter(reports_sqlite=request.reports_sqlite)])
            except OSError as error:
                child_end.send(bytes([error.errno or errno.EINVAL]))
                raise

        with parent_end, child_end:
            try:
                command = _start_command(request, preexec_fn=install_in_child)
            except SubprocessError:
                (error_number,) = parent_end.recv(1)
                if error_number == errno.EBUSY:
                    raise CaptureUnavailable(UnavailableReason.ALREADY_SUPERVISED) from None
                raise CaptureUnavailable(UnavailableReason.FILTER_REFUSED) from None
            _, (filter_fd,), *_ = socket.recv_fds(parent_end, 1, 1)
        table_fd = create_call_table()
        with contextlib.suppress(ConnectionError):  # The client is gone.
            socket.send_fds(self._backup, [b"\0"], [filter_fd, table_fd])
        notifications = Notifications(filter_fd, table_fd)
        self._interceptor = Interceptor(notifications, self._send)
        self._sqlite = SqliteLocks(notifications, self._send_at_once)
        os.close(table_fd)
        return command

    def _forward_signal(self, number: int) -> None:
        assert self._command is not None
        received_at = self._signal_times.get(number)
        is_recent = received_at is not None and time.monotonic() - received_at < _SAME_SIGNAL_SECONDS
        # A second Ctrl-C makes many programs skip their cleanup.
        command_has_it = is_recent and number in _TERMINAL_SIGNALS
        if self._command.returncode is None and not command_has_it:
            os.kill(self._command.pid, number)

    def _stop_for_good(self) -> None:
        self._is_repeated = False
        self._stop(_ORPHAN_GRACE_SECONDS)

    def _stop(self, grace_seconds: float) -> None:
        if self._command is None:
            self._is_finished |= not self._is_repeated
        elif self._kill_at is None:
            self._kill_at = time.monotonic() + grace_seconds
            if grace_seconds > 0:  # Otherwise the command must get no chance to clean up.
                _signal_descendants(signal.SIGTERM, signal.SIGCONT)

    def _reap_children(self) -> None:
        if self._command is None:
            return
        try:
            while True:
                pid, status = os.waitpid(-1, os.WNOHANG)
                if pid == 0:
                    return
                if pid == self._command.pid:
                    self._command.returncode = os.waitstatus_to_exitcode(status)
                    self._send(Exited(self._command.returncode))
        except ChildProcessError:
            if self._is_repeated:
                self._become_idle()
            else:
                self._is_finished = True

    def _become_idle(self) -> None:
        if self._interceptor is not None:
            self._interceptor.close()
        self._interceptor = None
        self._sqlite = None
        self._command = None
        self._kill_at = None
        self._send(Idle())


def _catch_signals(handler: Callable[[int, object], None]) -> None:
    """Survive the signals that are meant for the command. A signal that is ignored stays so, also in the command."""
    for number in (*FORWARDED_SIGNALS, signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU):
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, handler)


def _start_command(request: Start, **options: Any) -> spawn.Process:
    return spawn.start_user_command(
        request.command,
        dict(request.environment),
        cwd=request.directory,
        pass_fds=request.inherited_fds,
        process_group=None if request.is_foreground else 0,
        **options,
    )


def _signal_descendants(*numbers: signal.Signals) -> None:
    for process in psutil.Process().children(recursive=True):
        for number in numbers:
            with contextlib.suppress(psutil.Error):  # It has exited, or now belongs to another user.
                process.send_signal(number)


def succeed(backup: socket.socket) -> None:
    """Take over from a supervisor that was killed, and let all calls proceed until the last process has exited."""
    _, fds, *_ = socket.recv_fds(backup, 1, 2)
    notifications = Notifications(*fds)
    poller = select.poll()
    poller.register(notifications.fd, select.POLLIN)
    while dict(poller.poll())[notifications.fd] != select.POLLHUP:
        if (call := notifications.receive()) is not None:
            notifications.proceed(call)


def main() -> None:
    """Run the supervisor or its successor, as the command line says."""
    mode, *fds = sys.argv[1:]
    spawn.fill_standard_streams()
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket(fileno=int(fd))) for fd in fds]
        if mode == "start":
            Supervisor(*sockets).run()
        elif os.fork() == 0:  # The successor may outlive the client, which therefore cannot wait for it.
            succeed(*sockets)


if __name__ == "__main__":
    main()
