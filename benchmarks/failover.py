"""Measure the time without a writable leader, with three real peers in network namespaces.

    python benchmarks/failover.py [--kills 50] [--stops 20] [--partitions 20] [--cuts 20]      as root

A *kill* is SIGKILL of the leader's main process, which is then restarted. A *stop* is SIGSTOP for a few seconds. In a
*partition*, nftables drops every packet between the leader and the others, so no connection is closed. A *cut* does the
same to a follower.

Clients write continuously through every peer. The *gap* is the longest time between two acknowledged writes after the
failure begins. It includes the time to cause the failure, which for a partition is three calls of nft. The *catch-up*
time is from the peer's return (after a kill, from the new process's first response) until it has applied
everything that was committed by then.
"""

import argparse
import asyncio
import contextlib
import itertools
import random
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import aiohttp

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.report import machine as machine_facts
from benchmarks.report import quantiles, show, table
from raftchaos.common.identity.tls import client_context
from raftchaos.common.network.http_client import http_session
from tests.system.torture.api_client import API_PORT, Login
from tests.system.torture.machines import Machine, build_wall_clock
from tests.system.torture.network import Network, inside

PEERS = 3
WRITE_PAUSE_SECONDS = 0.002  # Seconds between a writer's writes. The benchmark measures gaps, not throughput.
FAILURE_SECONDS = {"kill": 1.0, "stop": 2.0, "partition": 2.0, "cut": 3.0}
"""The duration of each kind of failure, in seconds."""
SETTLE_SECONDS = 5.0  # Seconds from catching up to the next failure. A restarted peer is busy this long on two cores.
JITTER_SECONDS = 0.8  # The maximum random addition to that time.
TIMEOUT_SECONDS = 30.0
POLL_INTERVAL_SECONDS = 0.005


def request(session: aiohttp.ClientSession, peer: Machine, method: str, path: str, **options: Any) -> Any:
    """Begin an authenticated request to a peer's API. The result is an async context manager of the response."""
    url = f"https://{peer.address}:{API_PORT}/api/v1{path}"
    headers = {"Authorization": f"Bearer {peer.login.token}"}
    return session.request(method, url, headers=headers, ssl=peer.login.context, **options)


class Writer:
    """A client that writes sequentially through one peer and records when each write is acknowledged."""

    def __init__(self, session: aiohttp.ClientSession, peer: Machine) -> None:
        self.answered: list[float] = []
        self._session = session
        self._peer = peer

    async def run(self) -> None:
        """Write until cancelled."""
        path = f"/nodes/{self._peer.name}/uncordon"
        while True:
            with contextlib.suppress(aiohttp.ClientError, TimeoutError):
                async with request(self._session, self._peer, "POST", path, json={}) as answer:
                    await answer.read()
                    if answer.status == 200:
                        self.answered.append(time.monotonic())
            await asyncio.sleep(WRITE_PAUSE_SECONDS)


class Testbed:
    """The peers, their writers, and the failures that can be caused."""

    def __init__(self, session: aiohttp.ClientSession, network: Network, machines: list[Machine]) -> None:
        self.machines = machines
        self._session = session
        self._network = network
        self.writers = [Writer(session, peer) for peer in machines]

    async def status(self, peer: Machine) -> dict[str, Any]:
        """Return a peer's status, or an empty dict if it does not respond."""
        with contextlib.suppress(aiohttp.ClientError, TimeoutError):
            async with request(self._session, peer, "GET", "/status?otherNodes=false") as answer:
                return dict(await answer.json())
        return {}

    async def until(self, condition: Callable[[], Any], description: str) -> float:
        """Wait for an async condition and return the seconds that it took. Exit on a timeout."""
        started_at = time.monotonic()
        while not await condition():
            if time.monotonic() - started_at > TIMEOUT_SECONDS:
                logs = "".join(f"\n--- {peer.name}\n{peer.output()[-2000:]}" for peer in self.machines)
                views = [await self.status(peer) for peer in self.machines]
                raise SystemExit(f"waited {TIMEOUT_SECONDS:g} s until {description}; they say {views}{logs}")
            await asyncio.sleep(POLL_INTERVAL_SECONDS)
        return time.monotonic() - started_at

    async def ready(self) -> bool:
        """Return whether every peer is ready and connected to all others."""
        for peer in self.machines:
            status = await self.status(peer)
            if not status.get("ready") or len(status["quorum"]["reachable"]) < PEERS:
                return False
        return True

    async def start(self) -> None:
        """Start the first peer, which founds the cluster, and let the others join."""
        first, *others = self.machines
        first.start()
        await self.until(lambda: asyncio.to_thread(self._log_in, first), "the first peer has issued a token")
        await self.until(lambda: self._founded(first), "the first peer is ready")
        async with request(self._session, first, "POST", "/tokens/join", json={}) as answer:
            join_token = (await answer.json())["token"]
        for peer in others:
            peer.start(first.address, join_token)
        await self.until(self.ready, "all peers are ready")

    def _log_in(self, first: Machine) -> bool:
        """Give all machines a token from the first peer. Return False if it is not far enough in its start."""
        try:
            authority = first.command("ca", "show", "--pem")
            if "BEGIN" not in authority:
                return False
            output = first.command("token", "create", "--role", "admin", "benchmark")
        except AssertionError:  # The command failed.
            return False
        token = output.split()[0].partition("@")[0]
        for peer in self.machines:
            peer.login = Login(token, client_context(authority.encode()))
        return True

    async def _founded(self, peer: Machine) -> bool:
        return bool((await self.status(peer)).get("ready"))

    async def leader(self) -> tuple[Machine, int]:
        """Return the leader and its term."""
        await self.until(self.ready, "all peers are ready")
        for peer in self.machines:
            status = await self.status(peer)
            if status.get("role") == "leader":
                return peer, status["term"]
        return await self.leader()

    async def isolate(self, victim: Machine, cut: bool) -> None:
        """Block or unblock all traffic between this peer and the others."""
        others = [peer.number for peer in self.machines if peer is not victim]
        if cut:
            calls = [(self._network.block, victim.number, others)]
            calls += [(self._network.block, other, [victim.number]) for other in others]
        else:
            calls = [(self._network.unblock, number) for number in (victim.number, *others)]
        await asyncio.gather(*(asyncio.to_thread(*call) for call in calls))

    async def begin(self, kind: str, victim: Machine) -> None:
        """Cause the failure."""
        if kind == "kill":
            victim.kill()
        elif kind == "stop":
            victim.freeze()
        else:
            await self.isolate(victim, True)

    async def end(self, kind: str, victim: Machine) -> None:
        """Repair the failure."""
        if kind == "kill":
            victim.start()
            await self.until(lambda: self._answers(victim), "the peer answers")
        elif kind == "stop":
            victim.thaw()
        else:
            await self.isolate(victim, False)

    async def _answers(self, peer: Machine) -> bool:
        return bool(await self.status(peer))

    def gap(self, since: float, skip: Machine) -> float:
        """Return the longest time between two acknowledged writes after `since`, ignoring the peer `skip`."""
        times: list[float] = []
        for peer, writer in zip(self.machines, self.writers, strict=True):
            if peer is not skip:
                times += [at for at in writer.answered if at >= since]
        times = sorted([since, *times, time.monotonic()])
        return max(b - a for a, b in itertools.pairwise(times))

    async def run_round(self, kind: str) -> dict[str, float]:
        """Cause and repair one failure, and return its measurements."""
        leader, term = await self.leader()
        victim = leader if kind != "cut" else random.choice([peer for peer in self.machines if peer is not leader])
        witness = next(peer for peer in self.machines if peer not in (leader, victim))
        started_at = time.monotonic()
        await self.begin(kind, victim)
        await asyncio.sleep(FAILURE_SECONDS[kind])
        gap = self.gap(started_at, victim)
        elected = (await self.status(witness))["term"] - term
        await self.end(kind, victim)
        goal = (await self.status(witness))["commitIndex"]
        catch_up = await self.until(lambda: self._has_caught_up(victim, goal), "the peer has caught up")
        await asyncio.sleep(SETTLE_SECONDS + JITTER_SECONDS * random.random())
        _, after = await self.leader()
        return {"gap": gap, "catch_up": catch_up, "terms": elected, "terms_after": after - term - elected}

    async def _has_caught_up(self, peer: Machine, goal: int) -> bool:
        return (await self.status(peer)).get("commitIndex", 0) >= goal

    async def series(self, kind: str, count: int) -> dict[str, Any]:
        """Run `count` failures of one kind and summarize them."""
        rounds = []
        for number in range(count):
            for writer in self.writers:
                del writer.answered[:-100]
            rounds.append(await self.run_round(kind))
            print(f"{kind} {number + 1} of {count}: {rounds[-1]}, load {machine_facts()['load']}", file=sys.stderr)
        return {
            "count": count,
            "gap": quantiles([figures["gap"] for figures in rounds], 1),
            "catch_up": quantiles([figures["catch_up"] for figures in rounds], 1),
            "terms": sum(figures["terms"] for figures in rounds),
            "later_terms": sum(figures["terms_after"] for figures in rounds),
        }


@contextlib.contextmanager
def machines() -> Iterator[tuple[Network, list[Machine]]]:
    """Create the peers' machines, and move this thread into a further namespace for the writers."""
    with contextlib.ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        network = Network(PEERS + 1)
        stack.callback(network.close)
        library = build_wall_clock(root)
        peers = [Machine(number, network, root, library) for number in range(1, PEERS + 1)]
        for peer in peers:
            stack.callback(peer.close)
            data = root / f"data-{peer.number}"
            data.mkdir(mode=0o700)
            # A machine's default disk is in memory, where syncing a vote would cost nothing.
            peer.data.symlink_to(data)
        stack.enter_context(inside(network.namespace(PEERS + 1)))
        yield network, peers


async def measure(network: Network, peers: list[Machine], counts: dict[str, int]) -> dict[str, Any]:
    """Run the series of each kind of failure."""
    limit = aiohttp.ClientTimeout(total=3, connect=0.25)
    async with http_session(timeout=limit) as session:
        testbed = Testbed(session, network, peers)
        await testbed.start()
        writing = [asyncio.create_task(writer.run()) for writer in testbed.writers]
        try:
            return {kind: await testbed.series(kind, count) for kind, count in counts.items() if count}
        finally:
            for task in writing:
                task.cancel()
            await asyncio.gather(*writing, return_exceptions=True)


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for kind, count in (("kill", 50), ("stop", 20), ("partition", 20), ("cut", 20)):
        parser.add_argument(f"--{kind}s", type=int, default=count)
    options = parser.parse_args()
    counts = {kind: getattr(options, f"{kind}s") for kind in FAILURE_SECONDS}
    facts = machine_facts()
    with machines() as (network, peers):
        results = asyncio.run(measure(network, peers, counts))
    cells = ("p50_ms", "p90_ms", "p99_ms", "max_ms")
    head = [
        "",
        "count",
        *(f"{measure_name} {cell}" for measure_name in ("gap", "catch_up") for cell in cells),
        "terms",
        "later terms",
    ]
    rows = [
        [
            kind,
            figures["count"],
            *(figures[measure_name][cell] for measure_name in ("gap", "catch_up") for cell in cells),
            figures["terms"],
            figures["later_terms"],
        ]
        for kind, figures in results.items()
    ]
    show({"machine": facts, "after": machine_facts(), **results}, table(head, rows))


if __name__ == "__main__":
    main()
