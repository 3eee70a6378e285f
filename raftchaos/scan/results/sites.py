"""The coverage of a scan: the *sites* at which it injects faults, and how many of them it has tested."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum

from raftchaos.common.records.record import Count, Record, Text
from raftchaos.scan.model.cases import Site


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
    """A start, a stop or a readiness probe of a service, or a trial of a worker."""


class SiteCount(Record, frozen=True):
    """How many sites of one kind a scan has tested."""

    kind: SiteKind
    tested: Count
    total: Count


class SiteGap(Record, frozen=True, omit_defaults=True):
    """A reason why a site was not tested."""

    code: Text
    explanation: Text = ""
    """A check's wording of the reason. It is empty for a `Gap`."""
    needs_verification: bool = False
    """Whether no trace shows what a write has stored. A pass then needs the site, whatever its kind."""


class CountedSite(Record, frozen=True, omit_defaults=True):
    """A site that the coverage counts, because some check needs a trial there, with its kind and what it lacks."""

    kind: SiteKind
    site: Site
    """A commit point has the site of its first write."""
    gaps: tuple[SiteGap, ...] = ()
    """The reasons why it was not tested, the most important first. A tested site has none."""
    is_partly_tested: bool = False
    """Whether it was not tested, although some of its trials have been decided."""

    @property
    def reason(self) -> str | None:
        """The code of the most important reason why it was not tested, or None if it was."""
        return self.gaps[0].code if self.gaps else None

    @property
    def stands_for_unknown_calls(self) -> bool:
        """Whether this is a whole request that was left out, and counts as one call."""
        return self.kind is SiteKind.CALL and not self.site.dependency


def count_sites(sites: Iterable[CountedSite]) -> dict[SiteKind, SiteCount]:
    """Return the counts of the kinds that occur, in the order of `SiteKind`."""
    reasons: dict[SiteKind, list[str | None]] = {kind: [] for kind in SiteKind}
    for counted in sites:
        reasons[counted.kind].append(counted.reason)
    return {kind: SiteCount(kind, of_kind.count(None), len(of_kind)) for kind, of_kind in reasons.items() if of_kind}
