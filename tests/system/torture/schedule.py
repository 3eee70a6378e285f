"""The schedule of disturbances, which is plain data drawn from one seed before the test begins."""

import random
from collections.abc import Sequence
from dataclasses import dataclass

LEADER = 0
BUSY = -1
"""Placeholders for node numbers: the current leader, and a node that a sequential task affects, if any."""

PARTITIONS = ("halves", "bridged halves", "one way", "alone", "leader alone")
HARM = ("kill main", "kill all", "freeze main", "freeze all", "fill disk", "tear log", "step clock", "hang disk")
DAY = 86_400
CLOCK_STEPS = (-DAY, DAY)
CLOCK_NEAR = 45
"""The seconds by which a stepped clock is off in the opposite direction before it is corrected."""
HANG_SECONDS = 20.0
CROWD = 200
"""The total number of small faults that are active on all nodes when a halt is issued."""
CROWD_SECONDS = 15.0
SHORT_SEED = 4
"""A seed whose schedule contains every kind of disturbance within 100 s."""
FREEZE_SECONDS = (7.0, 13.0)
"""These are longer than every timeout after which a node counts as failed."""


@dataclass(frozen=True, slots=True)
class Disturbance:
    """A temporary disturbance of the cluster."""

    at: float
    """The start, in seconds after the beginning of the schedule."""
    lasts: float
    kind: str
    nodes: tuple[int, ...]
    """The affected nodes: one side of a partition, or a victim. `LEADER` stands for the current leader."""
    amount: float = 0.0
    """The clock offset in seconds, the fraction of a torn record that stays, or the number of faults per node."""

    @property
    def ends(self) -> float:
        """The time at which the disturbance is reverted."""
        return self.at + self.lasts

    def __str__(self) -> str:
        amount = f" {self.amount:g}" if self.amount else ""
        nodes = " ".join({LEADER: "leader", BUSY: "busy"}.get(node, str(node)) for node in self.nodes)
        return f"{self.at:6.1f} s for {self.lasts:4.1f} s: {self.kind}{amount} ({nodes})"


@dataclass(frozen=True, slots=True)
class Schedule:
    """Four concurrent tracks, each a sequence of disturbances."""

    seed: int
    seconds: float
    network: tuple[Disturbance, ...]
    harm: tuple[Disturbance, ...]
    halts: tuple[Disturbance, ...]
    crowds: tuple[Disturbance, ...]

    def __str__(self) -> str:
        disturbances = sorted(
            [*self.network, *self.harm, *self.halts, *self.crowds], key=lambda disturbance: disturbance.at
        )
        return f"seed {self.seed}, {self.seconds:g} s\n" + "\n".join(f"  {disturbance}" for disturbance in disturbances)


def draw(seed: int, seconds: float, nodes: Sequence[int]) -> Schedule:
    """Return the schedule of this seed. Every kind occurs once before any kind repeats.

    The network stays intact while a disk hangs, because all other nodes must keep working then.
    """
    rng = random.Random(f"torture/{seed}")
    network = []
    harm = []
    halts = []
    crowds = []
    at = rng.uniform(1, 4)
    deck = _Deck(HARM, rng)
    while at < seconds - 3:
        disturbance = _harm(rng, deck.next(), at, nodes)
        harm.append(disturbance)
        at = disturbance.ends + rng.uniform(1, 3)
    at = rng.uniform(3, 5)
    deck = _Deck(PARTITIONS, rng)
    while at < seconds - 3:
        disturbance = _partition(rng, deck.next(), at, nodes)
        hang = next(
            (other for other in harm if other.kind == "hang disk" and other.at < disturbance.ends and at < other.ends),
            None,
        )
        if hang is None:
            network.append(disturbance)
        at = (hang or disturbance).ends + rng.uniform(1.5, 5)
    at = rng.uniform(20, 28)
    while at < seconds - 12:
        disturbance = Disturbance(at, rng.uniform(9, 12), "halt", (rng.choice(nodes),))
        halts.append(disturbance)
        at = disturbance.ends + rng.uniform(22, 34)
    for halt in halts:
        crowded_nodes = rng.sample(list(nodes), rng.randint(2, len(nodes)))
        at = round(halt.at - rng.uniform(6, 10), 2)
        crowds.append(Disturbance(at, CROWD_SECONDS, "crowd", tuple(crowded_nodes), CROWD // len(crowded_nodes)))
    return Schedule(seed, seconds, tuple(network), tuple(harm), tuple(halts), tuple(crowds))


class _Deck:
    """A source of random draws without replacement, which is refilled when it is empty."""

    def __init__(self, cards: Sequence[str], rng: random.Random) -> None:
        self._cards = cards
        self._rng = rng
        self._remaining = list[str]()

    def next(self) -> str:
        if not self._remaining:
            self._remaining = self._rng.sample(list(self._cards), len(self._cards))
        return self._remaining.pop()


def _partition(rng: random.Random, kind: str, at: float, nodes: Sequence[int]) -> Disturbance:
    shuffled = rng.sample(list(nodes), len(nodes))
    chosen = {
        "halves": shuffled[: len(nodes) // 2],
        "bridged halves": shuffled,  # The first node reaches both sides.
        "one way": shuffled[:2],  # The first node drops the packets of the second.
        "alone": [BUSY],
        "leader alone": [LEADER],
    }[kind]
    return Disturbance(round(at, 2), round(rng.uniform(5, 12), 2), kind, tuple(chosen))


def _harm(rng: random.Random, kind: str, at: float, nodes: Sequence[int]) -> Disturbance:
    victim = rng.choice((LEADER, BUSY, rng.choice(nodes)))
    lasts = rng.uniform(2, 8)
    amount = 0.0
    if kind.startswith("freeze"):
        lasts = rng.uniform(*FREEZE_SECONDS)
    elif kind == "hang disk":
        lasts = HANG_SECONDS
    elif kind == "step clock":
        lasts = rng.uniform(4, 9)
        amount = float(rng.choice(CLOCK_STEPS))
    elif kind == "tear log":
        amount = round(rng.uniform(0.05, 0.95), 2)
    return Disturbance(round(at, 2), round(lasts, 2), kind, (victim,), amount)
