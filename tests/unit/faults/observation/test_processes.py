"""The counts of what a process holds."""

import os
import threading

from raftchaos.faults.observation.processes import count_descriptors, count_threads


def test_descriptors_are_counted() -> None:
    before = count_descriptors(os.getpid())
    ends = os.pipe()
    assert count_descriptors(os.getpid()) == before + 2
    for end in ends:
        os.close(end)
    assert count_descriptors(os.getpid()) == before


def test_threads_are_counted() -> None:
    may_end = threading.Event()
    thread = threading.Thread(target=may_end.wait)
    thread.start()
    try:
        assert count_threads(os.getpid()) == len(os.listdir("/proc/self/task")) > 1
    finally:
        may_end.set()
        thread.join()
