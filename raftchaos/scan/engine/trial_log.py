"""The log of a scan's trials, which only grows, and the conclusions that follow from it.

The engine appends what each check has made of each run, and changes nothing afterward. No judgment is withdrawn: a
check of the recovery passes a trial only once its request has worked again. A later run may decide a trial that an
earlier one has left undecided, but it never takes back a weakness or a suspicion. Only a `Cleared` entry does, and that
names its evidence. Hypothesis treats a failure that does not recur in the same way: as flaky, not as a pass.

The log also has the *follow-up entries*, from which `suspects` chooses what must run again.
"""

import itertools
from collections import defaultdict
from collections.abc import Container, Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import assert_never

from raftchaos.scan.checks.framework.check import BaseCheck, Weakness
from raftchaos.scan.model.accepted_entries import FindingScope
from raftchaos.scan.model.cases import AnyHistory, AnyTrial, Exemption, GapKind, NotTested, Site
from raftchaos.scan.procedures.events import Malfunction
from raftchaos.scan.results.scan_result import harm_rank


def fingerprint(check: BaseCheck, trial: AnyTrial, weakness: Weakness) -> str:
    """Return the identifier that all weaknesses with one root cause share."""
    dependency = None if check.spans_dependencies or weakness.spans_dependencies else trial.site.dependency
    return ":".join(filter(None, (check.base_name, dependency, weakness.cause)))


@dataclass(frozen=True)
class _Entry:
    check: BaseCheck
    trial: AnyTrial


@dataclass(frozen=True)
class Judged(_Entry):
    """A run of the trial has passed the check, or has left it undecided for a reason."""

    reason: Exemption | None = None


@dataclass(frozen=True)
class Suspected(_Entry):
    """A run of the trial has shown something suspicious."""

    reason: NotTested
    history: AnyHistory | None = field(default=None, compare=False)
    """The run, if a control may explain it."""


@dataclass(frozen=True)
class Occurrence(_Entry):
    """A weakness that a check has seen in a trial."""

    weakness: Weakness

    @property
    def fingerprint(self) -> str:
        """The identifier of its root cause."""
        return fingerprint(self.check, self.trial, self.weakness)

    @property
    def rank(self) -> tuple[int, int]:
        """A key that sorts the worst weakness first."""
        return harm_rank(self.weakness.severity, self.weakness.damage)


@dataclass(frozen=True)
class Seen(Occurrence):
    """A run of the trial has shown a weakness that is not confirmed yet."""

    history: AnyHistory = field(compare=False)
    is_noticed_later: bool = False
    """Whether it is damage that was found after the trial, so that an earlier trial may have done it."""


@dataclass(frozen=True)
class Confirmed(Occurrence):
    """The trial has a finding."""

    explains_damage: bool = False
    """Whether the finding is about damage that only a restart ends."""
    scope: FindingScope = field(default_factory=FindingScope)
    is_accepted: bool = False
    """Whether an entry accepts the weakness in the request of this trial."""

    @property
    def precedence(self) -> tuple[tuple[int, int], bool]:
        """A key that sorts the trial first that a finding shows: the worst one, and among equal ones a new one."""
        return (self.rank, self.is_accepted)


class Refutation(Enum):
    """The evidence that clears a weakness or a suspicion."""

    DELAY = auto()
    """The service only needed more time: a write has arrived late, or a longer deadline was met."""
    SAME_WITHOUT_FAULTS = auto()
    """A run without faults does the same."""


@dataclass(frozen=True)
class Cleared(_Entry):
    """Evidence shows that what the check has seen in the trial is no weakness."""

    name: str
    """The fingerprint of the weakness, or the code of the suspicion."""
    refutation: Refutation


Entry = Judged | Suspected | Seen | Confirmed | Cleared


@dataclass(frozen=True)
class NeedsOwnRun:
    """A trial must run alone: its request was not seen to work after it, or a check has asked for it."""

    trial: AnyTrial
    is_minor: bool = False
    """Whether it can only add to a weakness that another trial has shown already."""


@dataclass(frozen=True)
class Examined:
    """The runs that are to confirm or to explain what a check has seen have begun."""

    subject: Seen | Suspected


@dataclass(frozen=True)
class RanAlone:
    """A trial has run again as a suspect."""

    trial: AnyTrial
    subject: Hashable = None
    """The subject of the malfunction that was looked for afterward, if there was one."""


FollowUpEntry = Suspected | Seen | Confirmed | Cleared | Malfunction | NeedsOwnRun | Examined | RanAlone
"""An entry that calls for a further run, or that makes one needless."""


class TrialLog:
    """The entries in the order of their occurrence."""

    def __init__(self) -> None:
        self._entries: list[Entry] = []
        self.follow_up_entries: list[FollowUpEntry] = []
        """The entries that decide what runs again, in order. Their number grows with the problems, not the trials."""
        # The engine asks about weaknesses for every trial, so these are indexes.
        self._confirmed: defaultdict[str, list[Confirmed]] = defaultdict(list)
        self._scopes: defaultdict[tuple[str, str], set[FindingScope]] = defaultdict(set)
        """The scopes of the findings, by their check and their dependency."""
        self._weak_trials: set[bytes] = set()
        self._seen: set[tuple[bytes, str]] = set()

    def append(self, entry: Entry | FollowUpEntry) -> None:
        """Add an entry. Nothing else changes the log."""
        if isinstance(entry, Entry):
            self._entries.append(entry)
        if isinstance(entry, FollowUpEntry):
            self.follow_up_entries.append(entry)
        if isinstance(entry, Confirmed):
            self._confirmed[entry.fingerprint].append(entry)
            self._scopes[entry.check.name, entry.trial.site.dependency].add(entry.scope)
        if isinstance(entry, Suspected):
            self._seen.add((entry.trial.key, entry.reason.code))
        if isinstance(entry, Occurrence):
            self._weak_trials.add(entry.trial.key)
            self._seen.add((entry.trial.key, entry.fingerprint))

    def __iter__(self) -> Iterator[Entry]:
        return iter(self._entries)

    def is_known(self, occurrence: Occurrence) -> bool:
        """Return whether a confirmed weakness stands for an occurrence."""
        return includes(self._confirmed.get(occurrence.fingerprint, ()), occurrence)

    def takes_precedence(self, entry: Confirmed) -> bool:
        """Return whether `entry` outranks all confirmed entries with its fingerprint, and so would be shown."""
        return all(entry.precedence < other.precedence for other in self._confirmed.get(entry.fingerprint, ()))

    def has_seen(self, occurrence: Occurrence) -> bool:
        """Return whether the same trial has shown a weakness with the same fingerprint before."""
        return (occurrence.trial.key, occurrence.fingerprint) in self._seen

    def has_any_weakness(self, trial: AnyTrial) -> bool:
        """Return whether any check has seen a weakness in a trial."""
        return trial.key in self._weak_trials

    def has_suspected(self, trial: AnyTrial, reason: NotTested) -> bool:
        """Return whether a trial has been suspicious for the same reason before."""
        return (trial.key, reason.code) in self._seen

    def confirmed_in(self, check: BaseCheck, trial: AnyTrial) -> set[str]:
        """Return the fingerprints of the weaknesses that a check has confirmed in a trial at any time."""
        entries = itertools.chain.from_iterable(self._confirmed.values())
        return {entry.fingerprint for entry in entries if entry.check is check and entry.trial.key == trial.key}

    def has_finding(self, check: str, site: Site) -> bool:
        """Return whether a check has confirmed any weakness at a site's dependency that stands for its request."""
        return any(scope.includes(site.request) for scope in self._scopes.get((check, site.dependency), ()))


def includes(confirmed: Iterable[Confirmed], occurrence: Occurrence) -> bool:
    """Return whether a confirmed weakness has an occurrence's fingerprint, is as bad, and stands for its request."""
    name = occurrence.fingerprint
    similar = (entry for entry in confirmed if entry.fingerprint == name and entry.rank <= occurrence.rank)
    return any(entry.scope.includes(occurrence.trial.site.request) for entry in similar)


@dataclass
class Conclusion:
    """All that the log says about one check in one trial."""

    check: BaseCheck
    trial: AnyTrial
    latest: Judged | None = None
    """The judgment of the latest run, or None if the trial awaits one."""
    confirmed: dict[str, Confirmed] = field(default_factory=dict)
    unconfirmed: dict[str, Seen] = field(default_factory=dict)
    """The weaknesses that are neither confirmed nor cleared. Both are keyed by fingerprint."""
    awaiting_confirmation: set[str] = field(default_factory=set)
    """The fingerprints that were seen since the latest judgment. Any other unconfirmed one has failed to reproduce."""
    suspicions: dict[str, NotTested] = field(default_factory=dict)
    """The suspicious reasons that are not cleared, by their codes."""
    has_cleared_weakness: bool = False


Conclusions = Mapping[tuple[str, bytes], Conclusion]
"""The conclusions by the name of their check and the key of their trial."""


def conclude(entries: Iterable[Entry], open_suspects: Container[bytes] = ()) -> Conclusions:
    """Return what follows from the entries of a log.

    Args:
        open_suspects: The keys of the trials that should have run alone, for which no check of the recovery can pass.
    """
    conclusions: dict[tuple[str, bytes], Conclusion] = {}
    for entry in entries:
        key = (entry.check.name, entry.trial.key)
        if key not in conclusions:
            conclusions[key] = Conclusion(entry.check, entry.trial)
        _apply(entry, conclusions[key])
    for conclusion in conclusions.values():
        has_passed = conclusion.latest is not None and conclusion.latest.reason is None
        if has_passed and conclusion.check.judges_recovery and conclusion.trial.key in open_suspects:
            conclusion.latest = None
    _drop_explained(list(conclusions.values()))
    return conclusions


def _apply(entry: Entry, conclusion: Conclusion) -> None:
    match entry:
        case Judged():
            conclusion.latest = entry
            conclusion.awaiting_confirmation.clear()
        case Suspected():
            conclusion.suspicions.setdefault(entry.reason.code, entry.reason)
        case Seen():
            conclusion.latest = None
            conclusion.awaiting_confirmation.add(entry.fingerprint)
            earlier = conclusion.unconfirmed.get(entry.fingerprint)
            if earlier is None or entry.rank < earlier.rank:
                conclusion.unconfirmed[entry.fingerprint] = entry
        case Confirmed():
            earlier_finding = conclusion.confirmed.get(entry.fingerprint)
            if earlier_finding is None or entry.rank <= earlier_finding.rank or entry.check.judges_latest_counts:
                conclusion.confirmed[entry.fingerprint] = entry
        case Cleared():
            conclusion.has_cleared_weakness |= entry.name in conclusion.unconfirmed
            for weaknesses in (conclusion.confirmed, conclusion.unconfirmed, conclusion.suspicions):
                weaknesses.pop(entry.name, None)
        case _:
            assert_never(entry)


def _drop_explained(conclusions: list[Conclusion]) -> None:
    """Remove the unconfirmed weaknesses and the suspicions that the result of another run has made redundant."""
    confirmed = [entry for conclusion in conclusions for entry in conclusion.confirmed.values()]
    examined: defaultdict[str | None, set[tuple[str, str]]] = defaultdict(set)
    for conclusion in conclusions:
        if conclusion.confirmed or conclusion.has_cleared_weakness:
            site = conclusion.trial.site
            examined[conclusion.check.name].add((site.request, site.dependency))
    for conclusion in conclusions:
        site = conclusion.trial.site
        for name, occurrence in list(conclusion.unconfirmed.items()):
            if includes(confirmed, occurrence) or _is_damage_of_other_trial(occurrence, confirmed):
                del conclusion.unconfirmed[name]
        for code, reason in list(conclusion.suspicions.items()):
            if (site.request, site.dependency) in examined[reason.symptom_of]:
                del conclusion.suspicions[code]


def _is_damage_of_other_trial(occurrence: Seen, confirmed: Iterable[Confirmed]) -> bool:
    """Return whether damage was charged to a trial only because that ran last, and another has reproduced it."""
    kind = (occurrence.check.name, occurrence.weakness.cause)
    return occurrence.is_noticed_later and any((entry.check.name, entry.weakness.cause) == kind for entry in confirmed)


def is_suspicion(judgment: object) -> bool:
    """Return whether a check has judged a history as suspicious."""
    return isinstance(judgment, NotTested) and judgment.kind is GapKind.SUSPICIOUS
