"""Tests of the queue in which packets wait where the kernel lacks netem."""

import random

from raftchaos.faults.network.delay_worker import DelayQueue, Impairments, Packet
from raftchaos.proxy.results.coverage import Coverage


def test_packets_leave_in_order_when_they_are_due() -> None:
    sent: list[Packet] = []
    queue = DelayQueue(Impairments(delay_ms=500), sent.append, random.Random(1))
    packets = [Packet(frame, 0, 0) for frame in (b"c", b"b", b"a")]
    for packet in packets:
        queue.add(packet, now=1.0)
    queue.send_due(1.499)
    assert not sent
    queue.send_due(1.5)
    assert sent == packets


def test_a_full_queue_loses_nothing_and_keeps_the_experiment_from_passing() -> None:
    sent: list[Packet] = []
    queue = DelayQueue(Impairments(delay_ms=500), sent.append, random.Random(1))
    packet = Packet(bytes(65_536), 0, 0)
    for _ in range(1030):
        queue.add(packet, now=1.0)
    assert len(sent) == Coverage.from_effect(queue.counters).missed_count == 6
    queue.send_due(1.5)
    assert len(sent) == 1030
