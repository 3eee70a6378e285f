"""Tests of the limit of one scan for each core."""

import signal
import threading
import uuid

import pytest

from tests.support.live_scans import Cores
from tests.support.processes.cluster_driver import wait_until

pytestmark = pytest.mark.timeout(900)  # The tests observe this timer, so `--timeout 0` must not turn it off.


def remaining_timeout_seconds() -> float:
    return signal.getitimer(signal.ITIMER_REAL)[0]


def test_a_scan_waits_for_a_free_core_while_its_timeout_is_paused() -> None:
    group = uuid.uuid4().hex
    first, second, third = (Cores(group, 2) for _ in range(3))
    events = []
    is_reserved = threading.Event()

    def hold_until_another_waits() -> None:
        with second.reserved():
            is_reserved.set()
            wait_until(lambda: remaining_timeout_seconds() == 0, 60, "the timeout is paused")
            events.append("released")

    holder = threading.Thread(target=hold_until_another_waits)
    with first.reserved():
        holder.start()
        assert is_reserved.wait(60)
        with third.reserved():
            events.append("reserved")
            assert remaining_timeout_seconds() > 0
    holder.join()

    assert events == ["released", "reserved"]


def test_the_scans_of_one_test_share_its_core() -> None:
    cores = Cores(uuid.uuid4().hex, 1)
    with cores.reserved(), cores.reserved():
        assert remaining_timeout_seconds() > 0
