"""Writes to a cluster of three voters through its API, beside etcd."""

import contextlib
import copy
import itertools
import re
import time
from functools import partial

from benchmarks.suite.checks import WorkNotDone, expect, expect_at_least
from benchmarks.suite.clusters import Cluster, Connection, Etcd, Peers
from benchmarks.suite.meter import Measurement, Meter
from benchmarks.suite.registry import Figure, Rival, case, tenfold
from benchmarks.suite.workbench import Workbench, wait_until
from tests.support.requirements import find_program

WRITE_SECONDS = 2
QUIET_SECONDS = 1.0
"""The time without writes before the leader is killed."""
ATTEMPT_SECONDS = 0.1
"""The timeout of a write after the kill. etcd loses one that it has sent to the dead leader, and waits 7 s for it."""
_WRK_SCRIPT = """
local number = 0
request = function()
  number = number + 1
  return wrk.format("POST", nil, nil, string.format([[BODY]], number))
end
"""
_write_numbers = itertools.count()


def three_voters(bench: Workbench, kind: type[Cluster]) -> Cluster:
    return kind(bench, voters=3)


def writes(kind: type[Cluster], bench: Workbench, connections: int) -> Measurement:
    """Write to the leader with wrk, since a client in Python would be the bottleneck."""
    wrk = find_program("wrk")
    cluster = bench.shared(three_voters, kind)
    leader = cluster.connect(cluster.leader())
    script = bench.write("write.lua", _WRK_SCRIPT.replace("BODY", kind.write_body))
    options = ["--threads=1", f"--connections={connections}", f"--duration={WRITE_SECONDS}s", f"--script={script}"]
    options += [f"--header={name}: {value}" for name, value in leader.headers.items()]
    first_index = cluster.log_index()
    finished = bench.run(wrk, *options, leader.url + kind.write_path, servers=cluster.processes)
    expect(re.findall(r"Non-2xx.*|Socket errors.*", finished.output), [], "the errors of wrk")
    count = int(re.findall(r"(\d+) requests in", finished.output)[0])
    expect_at_least(count, 1, "the number of writes")
    expect_at_least(cluster.log_index() - first_index, count, "the number of new log entries")
    return copy.replace(finished.cost, operations=count)


def failover(kind: type[Cluster], bench: Workbench, _size: int) -> Measurement:
    """Measure from SIGKILL of the leader's main process until a follower has acknowledged a write."""
    cluster = bench.shared(three_voters, kind)
    leader = cluster.leader()
    follower = cluster.connect(cluster.follower(), timeout=ATTEMPT_SECONDS)
    wait_until(lambda: _try_write(kind, follower), "a write succeeds")
    time.sleep(QUIET_SECONDS)
    victim = cluster.servers[leader]
    with Meter([process for process in cluster.processes if process != victim.process]) as meter:
        victim.process.kill()
        wait_until(lambda: _try_write(kind, follower), "a write succeeds again", pause_seconds=0.002)
    victim.stop()
    cluster.start(leader)
    cluster.wait_until_ready(leader)
    return meter.result()


def _try_write(kind: type[Cluster], connection: Connection) -> bool:
    with contextlib.suppress(WorkNotDone):
        return bool(connection.request("POST", kind.write_path, kind.write_body % next(_write_numbers)))
    return False


case(
    "failover.api",
    figure=Figure.WALL,
    rival=Rival("etcd", partial(failover, Etcd)),
    rounds=5,
    title="pause in writes after the leader is killed",
)(partial(failover, Peers))
case(
    "writes.api",
    sizes=tenfold(4),
    unit="connections",
    figure=Figure.RATE,
    rival=Rival("etcd", partial(writes, Etcd)),
    title="writes to three voters",
)(partial(writes, Peers))
