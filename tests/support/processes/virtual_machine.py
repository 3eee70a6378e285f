"""The base class of the tests' virtual machines, which receives the guest's messages and can cut its power.

The guest sends messages as marked JSON lines on its standard output. SIGKILL acts as a power cut: data that the guest's
kernel has not written to disk existed only in the guest's memory, and is lost.
"""

import contextlib
import json
import os
import signal
import subprocess
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, NamedTuple, Self

PROJECT_ROOT: Final = Path(__file__).parents[3]
DIE_WITH_PARENT: Final = ("setpriv", "--pdeathsig", "KILL")
"""A command prefix that makes the command exit with the test process, even if that is killed."""
_MESSAGE_PREFIX: Final = b"--> "


class GuestMessage(NamedTuple):
    """A message from the guest, with the monotonic time at which the host received it."""

    at: float
    what: dict[str, Any]


def send_to_host(**what: Any) -> None:
    """Send a message from the guest to the host. Once this returns, a power cut cannot lose the message."""
    os.write(1, b"\n" + _MESSAGE_PREFIX + json.dumps(what).encode() + b"\n")  # The message needs its own line.


class Guest(ABC):
    """A virtual machine that boots when its `with` block begins and loses power when the block ends."""

    def __init__(self, folder: Path) -> None:
        """Create a machine whose kernel log is written to `folder`."""
        self.folder = folder
        self._changed = threading.Condition()
        self._messages: list[GuestMessage] = []
        self._other_output: list[str] = []
        self._process: subprocess.Popen[bytes] | None = None
        self._reader = threading.Thread(target=self._read, daemon=True)

    @abstractmethod
    def command(self) -> list[str]:
        """Prepare `folder` and return the boot command, whose standard output must carry the guest's messages."""

    def __enter__(self) -> Self:
        self.folder.mkdir(parents=True, exist_ok=True)
        command = [*DIE_WITH_PARENT, *self.command()]
        with self.log.open("wb") as log:
            self._process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log, start_new_session=True
            )
        self._reader.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.cut()

    @property
    def log(self) -> Path:
        """The file with the error output of the kernel, or of the program that runs it."""
        return self.folder / "kernel.log"

    def said(self, **fields: Any) -> list[GuestMessage]:
        """Return the messages received so far that have the given fields. `...` matches any value."""
        return [message for message in list(self._messages) if _has_fields(message.what, fields)]

    def wait(self, seconds: float, **fields: Any) -> GuestMessage:
        """Wait for a message with the given fields, and return the first match."""
        self.until(lambda: bool(self.said(**fields)), seconds, str(fields))
        return self.said(**fields)[0]

    def until(self, condition: Callable[[], bool], seconds: float, what: str) -> None:
        """Wait until the guest's messages make `condition` true. Fail the test on a timeout or a guest failure."""
        with self._changed:
            if not self._changed.wait_for(lambda: condition() or self._failed(), seconds) or not condition():
                raise AssertionError(f"waited {seconds:g} s for {what}; the guest said:\n{self}")

    def cut(self) -> None:
        """Cut the power."""
        if self._process is None:
            return
        # Kill the kernel and the guest's processes together, because none of them may outlive the kernel.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait(10)
        self._process = None
        self._reader.join(10)

    def __str__(self) -> str:
        messages = [str(message.what) for message in self._messages[-40:]]
        return "\n".join([*messages, *self._other_output[-100:], self.log.read_text(errors="replace")[-1000:]])

    def _failed(self) -> bool:
        return not self._reader.is_alive() or bool(self.said(failed=...))

    def _read(self) -> None:
        assert self._process is not None
        assert self._process.stdout is not None
        with self._process.stdout as lines:
            for line in lines:
                with self._changed:
                    # A power cut may truncate the last line.
                    if line.startswith(_MESSAGE_PREFIX) and line.endswith(b"\n"):
                        self._messages.append(
                            GuestMessage(time.monotonic(), json.loads(line.removeprefix(_MESSAGE_PREFIX)))
                        )
                    else:
                        self._other_output.append(line.decode(errors="replace").rstrip())
                    self._changed.notify_all()
        with self._changed:
            self._changed.notify_all()


def _has_fields(what: dict[str, Any], fields: dict[str, Any]) -> bool:
    return all(name in what and value in (..., what[name]) for name, value in fields.items())
