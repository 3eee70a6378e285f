"""The coverage of a scan: the sites at which it injects faults, and how many of them it has tested."""

from collections.abc import Iterable
from enum import StrEnum

from raftchaos.common.records.record import Count, Record, Text, Texts
from raftchaos.scan.model.cases import Explanation, Site


class SiteKind(StrEnum):
    """The kinds of site by which a scan counts its coverage."""

    COMMIT_POINT = "commit_point"
    """A commit, or a write outside of a transaction, such as a mail."""
    DEPENDENCY = "dependency"
    PAIR = "pair"
    """Two requests of a flow that may race. The site's request is the earlier step, and its event the later one."""
    CALL = "call"
    """All calls of one request that have the same name."""
    EVENT = "event"
    """A start, a stop or a readiness probe of a service, a fault that follows a response, or a trial of a worker."""


class SiteCount(Record, frozen=True):
    """How far a scan has tested the sites of one kind. Each is either complete, partial or untested."""

    kind: SiteKind
    complete: Count
    """The sites that lack no trial. Only these count toward a pass."""
    partial: Count
    """The sites that have a decided trial, but lack others."""
    untested: Count
    total: Count


class SiteGap(Record, frozen=True, omit_defaults=True):
    """A reason why a site was not completely tested."""

    code: Text
    explanation: Text = ""
    """A check's wording of the reason. It is empty for a `Gap`."""
    needs_verification: bool = False
    """Whether no trace shows what a write has stored. A pass then needs the site, whatever its kind."""
    explanation_parts: Explanation | None = None
    """The `explanation` in its parts, or None if it has only one."""


class CountedSite(Record, frozen=True, omit_defaults=True):
    """A site that the coverage counts, because some check needs a trial there, with its kind and what it lacks."""

    kind: SiteKind
    site: Site
    """A commit point has the site of its first write."""
    gaps: tuple[SiteGap, ...] = ()
    """The reasons why it was not completely tested, the most important first."""
    is_partly_tested: bool = False
    """Whether it has gaps, although some of its trials have been decided."""

    @property
    def reason(self) -> str | None:
        """The code of the most important reason why it was not completely tested, or None if it was."""
        return self.gaps[0].code if self.gaps else None

    @property
    def is_complete(self) -> bool:
        """Whether each check has decided all trials that it needs here."""
        return not self.gaps

    @property
    def is_tested(self) -> bool:
        """Whether at least one trial has been decided here."""
        return self.is_complete or self.is_partly_tested

    @property
    def stands_for_unknown_calls(self) -> bool:
        """Whether this is a whole request that was left out, and counts as one call."""
        return self.kind is SiteKind.CALL and not self.site.dependency


class MissedTrials(Record, frozen=True):
    """A site at which some checks have planned trials for which the scan had no time."""

    kind: SiteKind
    site: Site
    checks: Texts


def count_sites(sites: Iterable[CountedSite]) -> dict[SiteKind, SiteCount]:
    """Return the counts of the kinds that occur, in the order of `SiteKind`."""
    sites_by_kind: dict[SiteKind, list[CountedSite]] = {kind: [] for kind in SiteKind}
    for counted in sites:
        sites_by_kind[counted.kind].append(counted)
    counts = {}
    for kind, of_kind in sites_by_kind.items():
        if of_kind:
            counts[kind] = SiteCount(
                kind=kind,
                complete=sum(counted.is_complete for counted in of_kind),
                partial=sum(counted.is_tested and not counted.is_complete for counted in of_kind),
                untested=sum(not counted.is_tested for counted in of_kind),
                total=len(of_kind),
            )
    return counts
