"""The results of a run, as they are stored, and the ratios that follow from them."""

from collections.abc import Iterator

import msgspec

from benchmarks.suite.meter import Measurement
from benchmarks.suite.registry import Figure

THIS = "this"
OTHER = "other"
"""The names of the two installations as subjects. A rival has its own name."""
MAX_GROWTH = 12.0
"""Ten times the input may cost at most this many times the time or the memory."""


class Failure(msgspec.Struct, frozen=True, rename="camel"):
    """The reason why a subject has no measurement."""

    reason: str
    is_not_installed: bool = False


class Sample(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """What one subject did with one size of input: either a cost or a failure."""

    subject: str
    size: int
    cost: Measurement | None = None
    failure: Failure | None = None


class Growth(msgspec.Struct, frozen=True):
    """The factor by which ten times the input raises each cost."""

    cpu: float
    wall: float
    memory: float

    @property
    def largest(self) -> float:
        """The largest of the factors."""
        return max(self.cpu, self.wall, self.memory)

    @property
    def is_excessive(self) -> bool:
        """Whether any cost grows by more than `MAX_GROWTH`."""
        return self.largest > MAX_GROWTH


class CaseResult(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The samples of a case, with the fields of `Case` that are needed to present them."""

    name: str
    title: str | None
    unit: str | None
    figure: Figure
    rival: str | None
    samples: tuple[Sample, ...]
    elapsed_seconds: float
    """The duration of the whole case, including its preparation."""

    @property
    def sizes(self) -> list[int]:
        """The sizes of the input, in ascending order."""
        return sorted({sample.size for sample in self.samples})

    def sample(self, subject: str | None, size: int) -> Sample | None:
        """Return a sample, or None if the subject did not take part."""
        return next((sample for sample in self.samples if (sample.subject, sample.size) == (subject, size)), None)

    def cost(self, subject: str | None, size: int) -> Measurement | None:
        """Return a measurement, or None if the subject failed or did not take part."""
        sample = self.sample(subject, size)
        return None if sample is None else sample.cost

    def cost_ratio(self, subject: str | None, size: int) -> float | None:
        """Return this installation's cost as a multiple of a subject's. Above 1 is worse, also for a rate."""
        own_cost = self.cost(THIS, size)
        their_cost = self.cost(subject, size)
        if own_cost is None or their_cost is None:
            return None
        ratio = self.figure.of(own_cost) / self.figure.of(their_cost)
        return 1 / ratio if self.figure is Figure.RATE else ratio

    def growth(self, subject: str = THIS) -> Growth | None:
        """Return the growth from the usual input to ten times that, or None if that was not measured."""
        usual = self.cost(subject, self.sizes[0])
        large = self.cost(subject, 10 * self.sizes[0])
        if usual is None or large is None or self.figure is Figure.RATE:
            return None
        return Growth(
            cpu=large.cpu_seconds / usual.cpu_seconds,
            wall=large.wall_seconds / usual.wall_seconds,
            memory=large.mib / usual.mib if usual.mib else 1.0,  # A very brief command can end before any sample.
        )


class RivalRatio(msgspec.Struct, frozen=True):
    """An entry of the ranking by the cost relative to a rival."""

    case: str
    size: int
    rival: str
    ratio: float


class CaseGrowth(msgspec.Struct, frozen=True):
    """An entry of the ranking by growth."""

    case: str
    growth: Growth


class Run(msgspec.Struct, kw_only=True, rename="camel"):
    """The conditions and the results of a run."""

    command: str
    seed: int
    date: str
    hardware: str
    load_before: float
    versions: dict[str, str]
    """The version of each installation, by its name as a subject."""
    results: list[CaseResult] = msgspec.field(default_factory=list)

    @property
    def has_passed(self) -> bool:
        """Whether all work that could be tried was done, and no cost of this installation grows excessively."""
        is_done = all(failure.is_not_installed for _, _, failure in self.failures())
        return is_done and not any(entry.growth.is_excessive for entry in self.worst_growths())

    def failures(self) -> Iterator[tuple[CaseResult, Sample, Failure]]:
        """Yield each sample that has no measurement."""
        for result in self.results:
            for sample in result.samples:
                if sample.failure is not None:
                    yield result, sample, sample.failure

    def worst_ratios(self) -> list[RivalRatio]:
        """Return each comparison with a rival, the worst first."""
        ratios = []
        for result in self.results:
            for size in result.sizes:
                ratio = result.cost_ratio(result.rival, size)
                if result.rival is not None and ratio is not None:
                    ratios.append(RivalRatio(result.name, size, result.rival, ratio))
        return sorted(ratios, key=lambda entry: entry.ratio, reverse=True)

    def worst_growths(self) -> list[CaseGrowth]:
        """Return the growth of each case, the worst first."""
        growths = [CaseGrowth(result.name, growth) for result in self.results if (growth := result.growth())]
        return sorted(growths, key=lambda entry: entry.growth.largest, reverse=True)

    def encode(self) -> bytes:
        """Return the run and its rankings as JSON."""
        rankings = {"worstRatios": self.worst_ratios(), "worstGrowths": self.worst_growths()}
        return msgspec.json.format(msgspec.json.encode(msgspec.to_builtins(self) | rankings))
