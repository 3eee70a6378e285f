"""Copies of the echo program that run on a simulated host under the names of services."""

import math
import secrets
import sys
import time
from collections.abc import Callable
from typing import Final

from tests.support.host import echo_program
from tests.support.host.simulated_hosts import Host
from tests.support.processes.cluster_driver import wait_until

STOP_PROGRAMS: Final = "for pid in $PROGRAMS; do kill $pid; wait $pid; done; PROGRAMS="
_TIMEOUT: Final = 60


class Program:
    """A running copy of the echo program, or of another script."""

    def __init__(
        self,
        host: Host,
        name: str,
        arguments: str,
        *,
        uid: int = 0,
        launcher: str = "",
        script: str = echo_program.__file__,
    ) -> None:
        self._host = host
        self._log = host.folder / f"{name}-{secrets.token_hex(4)}.log"
        self._log.touch()
        # The user may read the interpreter even in root's home.
        rights = "--securebits=+no_setuid_fixup --inh-caps=+dac_override --ambient-caps=+dac_override"
        command = f"{launcher} setpriv --reuid={uid} {rights} {sys.executable} -S /run/{name}.py {arguments}"
        host.run(f"cp -n {script} /run/{name}.py")
        self._pid = int(host.run(f'{command} > {self._log} 2>> errors & PROGRAMS="$PROGRAMS $!"; echo $!'))

    def stop(self) -> None:
        self._host.attempt(f"kill {self._pid}; wait {self._pid}")

    def durations(self, since: float = 0) -> list[float]:
        rows = [line.split() for line in self._log.read_text().split("\n")[:-1]]
        return [float(seconds) for started_at, seconds in rows if float(started_at) > since]

    def next_durations(self) -> list[float]:
        now = time.time()
        wait_until(lambda: len(self.durations(now)) >= 3, _TIMEOUT, "three calls end")
        return self.durations(now)

    def wait_until_calls(self, condition: Callable[[float], bool]) -> None:
        wait_until(lambda: all(map(condition, self.next_durations())), _TIMEOUT, f"calls meet {condition.__name__}")


def is_fast(seconds: float) -> bool:
    return seconds < 0.3


def is_slow(seconds: float) -> bool:
    return 0.3 <= seconds < math.inf
