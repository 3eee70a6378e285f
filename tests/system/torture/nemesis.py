"""The nemesis, in Jepsen's sense: it executes a schedule of disturbances, records them and reverts them."""

import math
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor

from raftchaos.common import limits
from tests.system.torture.api_client import Answer
from tests.system.torture.crowd import crowd
from tests.system.torture.history import OK, UNKNOWN, HaltOrder, History, Operation, Span, now
from tests.system.torture.machines import Machine
from tests.system.torture.network import Network, inside
from tests.system.torture.schedule import BUSY, CLOCK_NEAR, LEADER, Disturbance, Schedule
from tests.system.torture.workload import SUBMIT_TRIES, operate

DISABLING = ("kill main", "kill all", "freeze main", "freeze all", "tear log")
"""The disturbances that leave a node's main process unable to act."""
LEADER_TIMEOUT_SECONDS = 2.0
CROWD_COUNT_DELAY_SECONDS = 5.0
"""The seconds after which a crowd's runs are counted, which is before the halt."""
RETRY_SECONDS = 0.5


class Nemesis:
    """The executor of a schedule, with one thread for each track."""

    def __init__(self, schedule: Schedule, machines: Sequence[Machine], net: Network, history: History) -> None:
        self._schedule = schedule
        self._net = net
        self._history = history
        self._machines = {machine.number: machine for machine in machines}
        self._started_at = now()
        self._stopping = threading.Event()
        self._lock = threading.Lock()
        """Held while starting a peer or beginning to harm one."""
        self._victim: Machine | None = None
        self.log: list[str] = []
        self.errors: list[BaseException] = []
        tracks = (schedule.network, schedule.harm, schedule.halts, schedule.crowds)
        self._threads = [threading.Thread(target=self._track, args=(track,), daemon=True) for track in tracks]
        self._service = threading.Thread(target=self._restart_killed_peers, daemon=True)

    def start(self) -> None:
        """Start the schedule now."""
        self._started_at = now()
        for thread in (*self._threads, self._service):
            thread.start()

    def join(self) -> None:
        """Wait until every disturbance has happened and has been reverted."""
        for thread in self._threads:
            thread.join(self._schedule.seconds + 120)
            if thread.is_alive():
                self.errors.append(AssertionError("the nemesis hangs"))

    def close(self) -> None:
        """Start no new disturbance, and revert the active ones now."""
        self._stopping.set()
        for thread in (*self._threads, self._service):
            if thread.is_alive():
                thread.join(60)

    def record(self, text: str) -> None:
        """Append a timestamped line to the log."""
        self.log.append(f"{now():10.2f}  {now() - self._started_at:7.2f}  {text}")

    # ---- one track

    def _track(self, track: Sequence[Disturbance]) -> None:
        try:
            for disturbance in track:
                self._stopping.wait(max(0.0, self._started_at + disturbance.at - now()))
                if self._stopping.is_set():
                    return
                self._disturb(disturbance)
        except BaseException as error:  # noqa: BLE001 - the test raises it
            self.record(f"the nemesis failed: {error!r}")
            self.errors.append(error)

    def _disturb(self, disturbance: Disturbance) -> None:
        nodes = tuple(self._resolve_node(node) for node in disturbance.nodes)
        if disturbance.kind == "halt":
            self._halt(disturbance, nodes[0])
        elif disturbance.kind == "crowd":
            self._crowd(disturbance, [self._machines[node] for node in nodes])
        elif disturbance in self._schedule.network:
            self._partition(disturbance, nodes)
        else:
            self._harm(disturbance, self._machines[nodes[0]])

    def _resolve_node(self, node: int) -> int:
        if node == LEADER:
            return self.leader()
        return self.busy() if node == BUSY else node

    def busy(self) -> int:
        """Return the number of the node that a sequential task's fault affected most recently."""
        for sample in reversed(self._history.samples):
            if sample.task in self._history.sequential:
                return next(number for number, machine in self._machines.items() if machine.name == sample.node)
        return next(iter(self._machines))

    def leader(self) -> int:
        """Return the number of the leader, or of any node if no leader is found in time."""
        until = now() + LEADER_TIMEOUT_SECONDS
        while now() < until:
            number = self._find_leader()
            if number is not None:
                return number
            self._stopping.wait(0.1)
        self.record("found no leader, took the first node")
        return next(iter(self._machines))

    def _find_leader(self) -> int | None:
        """Return the number of the node that claims to lead in the highest term, if any."""
        leading: dict[int, int] = {}
        for machine in self._machines.values():
            status = _request_locally(machine, "GET", "/status?otherNodes=false", timeout=0.5).body
            if status.get("role") == "leader":
                leading[status["term"]] = machine.number
        return leading[max(leading)] if leading else None

    # ---- the network

    def _partition(self, disturbance: Disturbance, nodes: Sequence[int]) -> None:
        blocked = blocked_senders(disturbance.kind, nodes, tuple(self._machines))
        for receiver, senders in blocked.items():
            self._net.block(receiver, senders)
        start = now()
        self.record(
            f"begin {disturbance.kind}: "
            + "; ".join(f"{a} does not hear {sorted(b)}" for a, b in sorted(blocked.items()))
        )
        self._stopping.wait(disturbance.lasts)
        for number in minority(blocked, tuple(self._machines)):
            self._history.cut.append(Span(self._machines[number].name, start, now(), disturbance.kind))
        for receiver in blocked:
            self._net.unblock(receiver)
        self.record(f"end {disturbance.kind}")

    # ---- processes, disks, clocks

    def _harm(self, disturbance: Disturbance, victim: Machine) -> None:
        begin: Mapping[str, Callable[[], object]] = {
            "kill main": victim.kill,
            "kill all": victim.kill_all,
            "tear log": victim.kill_all,
            "freeze main": victim.freeze,
            "freeze all": victim.freeze_all,
            "fill disk": victim.fill_disk,
            "step clock": lambda: victim.set_clock(int(disturbance.amount)),
            "hang disk": victim.hang_disk,
        }
        with self._lock:
            self._victim = victim
            begin[disturbance.kind]()
        start = now()
        self.record(f"begin {disturbance.kind} {disturbance.amount or ''} on {victim.name}")
        if disturbance.kind == "hang disk":
            self._read_from_others(victim, start + disturbance.lasts)
        elif disturbance.kind == "step clock":
            self._stopping.wait(disturbance.lasts / 2)
            victim.set_clock(int(math.copysign(CLOCK_NEAR, -disturbance.amount)))
        self._stopping.wait(max(0.0, start + disturbance.lasts - now()))
        if disturbance.kind in DISABLING:
            self._history.cut.append(Span(victim.name, start, now(), disturbance.kind))
        self._end_harm(disturbance, victim)
        self.record(f"end {disturbance.kind} on {victim.name}")

    def _end_harm(self, disturbance: Disturbance, victim: Machine) -> None:
        if disturbance.kind == "tear log":
            self.record(f"tore the Raft log of {victim.name}: {victim.tear_log(disturbance.amount)}")
        elif disturbance.kind == "fill disk":
            self.record(f"{victim.name} is {'alive' if victim.running else 'dead'} with a full disk")
            victim.free_disk()
        elif disturbance.kind == "step clock":
            victim.set_clock(0)
        elif disturbance.kind == "hang disk":
            victim.thaw_disk()  # one that was killed meanwhile ends only now
            until = now() + limits.SHUTDOWN_TIMEOUT
            while (
                victim.running
                and now() < until
                and not _request_locally(victim, "GET", "/status?otherNodes=false").status
            ):
                time.sleep(0.1)
        elif disturbance.kind.startswith("freeze"):
            victim.thaw()
        if not victim.running:
            victim.start()
        self._victim = None

    def _restart_killed_peers(self) -> None:
        """Restart killed peers, as a service manager would.

        The reaper kills the main process if the machine stalls during an injection.
        """
        while not self._stopping.wait(RETRY_SECONDS):
            for machine in self._machines.values():
                with self._lock:
                    if machine.killed and machine is not self._victim:
                        self._history.cut.append(
                            Span(machine.name, now() - RETRY_SECONDS, now(), "killed by its reaper")
                        )
                        self.record(f"{machine.name} was killed, and is started again")
                        machine.start()

    def _read_from_others(self, victim: Machine, until: float) -> None:
        """Send strong reads to the other nodes once the victim counts as failed. A checker requires answers."""
        self._stopping.wait(limits.NODE_FAILURE_TIMEOUT)
        start = now()
        others = [machine for machine in self._machines.values() if machine is not victim]
        with ThreadPoolExecutor(len(others)) as pool:  # A slow node must not delay the others.
            list(pool.map(lambda machine: self._read_until_answered(machine, start, until), others))
        if not self._stopping.is_set():
            self._history.hangs.append(Span(victim.name, start, until, "hang disk"))

    def _read_until_answered(self, machine: Machine, start: float, until: float) -> None:
        problem = ""
        while now() < until and not self._stopping.is_set():
            operation = Operation("nemesis", machine.name, "strong", "nobody-s", now())
            with inside(machine.namespace):
                self._history.operations.append(
                    operate(machine, operation, "GET", "/tasks/nobody-s?consistency=strong")
                )
            if operation.outcome == OK:
                self.record(f"{machine.name} answered {operation.completed - start:.2f} s after that {problem}")
                return
            problem = f"(before: {operation.problem})"
            self._stopping.wait(RETRY_SECONDS)
        self.record(f"{machine.name} did not answer {problem}")

    # ---- many faults

    def _crowd(self, disturbance: Disturbance, machines: Sequence[Machine]) -> None:
        name = f"crowd-{disturbance.at:g}".replace(".", "-")
        tasks = [
            (machine, body)
            for machine in machines
            for body in crowd(machine, name, int(disturbance.amount), disturbance.lasts)
        ]
        with ThreadPoolExecutor(len(tasks)) as pool:
            accepted = sum(pool.map(lambda task: self._submit(*task), tasks))
        self.record(f"{accepted} of {len(tasks)} tasks of a crowd were accepted")
        self._stopping.wait(max(0.0, self._started_at + disturbance.at + CROWD_COUNT_DELAY_SECONDS - now()))
        counts = {
            machine.name: len(_request_locally(machine, "GET", "/status?otherNodes=false").body.get("activeFaults", ()))
            for machine in machines
        }
        self.record(f"runs that are on of a crowd: {counts}")

    def _submit(self, machine: Machine, body: Mapping[str, object]) -> bool:
        """Submit with the same ID until the outcome is known."""
        for _ in range(SUBMIT_TRIES):
            operation = Operation("nemesis", machine.name, "submit", str(body["id"]), now())
            with inside(machine.namespace):
                self._history.operations.append(operate(machine, operation, "POST", "/tasks", body))
            if operation.outcome != UNKNOWN or self._stopping.is_set():
                break
        return operation.outcome == OK

    # ---- halts

    def _halt(self, disturbance: Disturbance, number: int) -> None:
        machine = self._machines[number]
        order = HaltOrder(f"halt-{disturbance.at:g}", machine.name, now())
        self._history.halts.append(order)
        answer = _request_locally(machine, "POST", "/halt", {"id": order.id, "reason": "torture", "confirm": False})
        order.answered = now()
        order.logged = answer.outcome == OK and bool(answer.body["committed"])
        self.record(f"halted at {machine.name}: {answer.problem or f'logged={order.logged}'}")
        self._stopping.wait(disturbance.lasts)
        order.resumed = now()
        while not self._resume(order) and not self._stopping.is_set():
            self._stopping.wait(RETRY_SECONDS)
        self.record("resumed")

    def _resume(self, order: HaltOrder) -> bool:
        """Return whether a peer lifted the halt or reported that there is none, as the halt may never have arrived."""
        answers = (
            _request_locally(machine, "POST", "/resume", {"halts": [order.id]}) for machine in self._machines.values()
        )
        return any(0 < answer.status < 500 for answer in answers)


def _request_locally(machine: Machine, method: str, path: str, body: object = None, timeout: float = 4.0) -> Answer:
    """Send a request from the machine's own namespace, so that no partition blocks it."""
    with inside(machine.namespace):
        return machine.ask(method, path, body, timeout=timeout)


def blocked_senders(kind: str, nodes: Sequence[int], all_nodes: Sequence[int]) -> dict[int, set[int]]:
    """Return, for each node that a partition affects, the nodes whose packets it drops."""
    if kind == "one way":
        return {nodes[0]: {nodes[1]}}
    if kind == "bridged halves":
        rest = list(nodes[1:])
        sides = [set(rest[: len(rest) // 2]), set(rest[len(rest) // 2 :])]
    else:
        sides = [set(nodes), set(all_nodes) - set(nodes)]
    return {node: sides[1 - index] for index, side in enumerate(sides) for node in side}


def minority(blocked: Mapping[int, set[int]], all_nodes: Sequence[int]) -> list[int]:
    """Return the nodes that exchange packets with too few others to be part of any majority."""
    isolated = []
    for node in all_nodes:
        # This includes the node itself.
        connected = {
            other
            for other in all_nodes
            if other not in blocked.get(node, set()) and node not in blocked.get(other, set())
        }
        if len(connected) <= len(all_nodes) // 2:
            isolated.append(node)
    return isolated
