"""Assigns the trials of requests, and the reasons why there are none, to the sites by which coverage is counted."""

from raftchaos.scan.history.effects import normal_transactions
from raftchaos.scan.model.cases import Exemption, Gap, Site
from raftchaos.scan.model.profiles import RequestProfile, call_key
from raftchaos.scan.model.transactions import Transaction, may_write
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning.paths import faulted_call
from raftchaos.scan.results.sites import CountedSite, SiteKind


def counted_site_of_trial(site: Site, trial: Trial, kind: SiteKind, profile: RequestProfile) -> CountedSite:
    """Return the site whose coverage a trial counts for. `site` is the one for which a check has planned it."""
    if trial.pair is not None:
        return CountedSite(SiteKind.PAIR, Site(trial.pair.earlier, event=trial.pair.later))
    if kind is SiteKind.DEPENDENCY:
        return CountedSite(SiteKind.DEPENDENCY, Site(dependency=trial.dependency))
    if kind is SiteKind.EVENT:
        return CountedSite(SiteKind.EVENT, Site(trial.request, trial.dependency, event=trial.procedure.name.lower()))
    if kind is SiteKind.CALL:
        return CountedSite(SiteKind.CALL, site)
    if (call := faulted_call(trial, profile)) is not None:
        # A race may also hold a lock that precedes the transaction.
        unfinished = [each for each in normal_transactions(profile) if each.calls[-1].id >= call.id]
        if unfinished:
            return _commit_point(profile, max(unfinished, key=lambda transaction: call in transaction.calls))
    return CountedSite(SiteKind.COMMIT_POINT, trial.site)


def counted_site_of_exemption(site: Site, exemption: Exemption, profile: RequestProfile | None) -> CountedSite:
    """Return the site that lacks a trial for some reason."""
    if profile is not None and profile.writes:
        transactions = normal_transactions(profile)
        for transaction in transactions:
            if (site.dependency, site.call) in map(call_key, transaction.writes):
                return _commit_point(profile, transaction)
        call = profile.all_calls.get((site.dependency, site.call))
        if exemption is Gap.UNATTRIBUTED_CALL and not transactions and call is not None and may_write(call.example):
            return CountedSite(SiteKind.COMMIT_POINT, site)  # The request's writes all look like background work.
    if exemption is Gap.IRREGULAR_STEP and profile is None:  # The step writes, and does not merely repeat another step.
        return CountedSite(SiteKind.COMMIT_POINT, site)
    if exemption in (Gap.UNREADABLE_PROTOCOL, Gap.ENCRYPTED):
        return CountedSite(SiteKind.DEPENDENCY, Site(dependency=site.dependency))
    return CountedSite(SiteKind.CALL, site)


def _commit_point(profile: RequestProfile, transaction: Transaction) -> CountedSite:
    return CountedSite(SiteKind.COMMIT_POINT, Site(profile.name, *call_key(transaction.writes[0])))
