"""The claim that a response makes to its client: that the request has succeeded, or that it has not."""

from enum import Enum, auto
from http import HTTPStatus

from raftchaos.scan.history.requests import History
from raftchaos.scan.model.outcomes import ClientFailure, OutcomeKind
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.model.request_patterns import matches_request
from raftchaos.scan.model.settings import ScanSettings


class Claim(Enum):
    """The message of a response to a request that normally succeeds."""

    SUCCESS = auto()
    """The client cannot tell the response from a usual one."""
    UNCLEAR = auto()
    """The response differs from the usual ones, but the scan does not know whether its client would notice."""
    NO_SUCCESS = auto()


def claim_of(history: History, profile: RequestProfile, settings: ScanSettings) -> Claim:
    """Return what the response in a trial claims. For a batch job, that is what its exit code says."""
    outcome = history.outcome
    if profile.is_refused or outcome.kind not in (OutcomeKind.GOOD, OutcomeKind.BAD_CONTENT):
        return Claim.NO_SUCCESS
    if outcome.status == HTTPStatus.CREATED:
        return Claim.SUCCESS
    is_rejected = outcome.client_failure is ClientFailure.AT_ONCE
    if outcome.status != profile.outcome.status:
        return Claim.NO_SUCCESS if outcome.status == HTTPStatus.ACCEPTED or is_rejected else Claim.UNCLEAR
    if profile.is_webhook or any(matches_request(pattern, profile.name) for pattern in settings.webhooks):
        return Claim.SUCCESS
    if not outcome.is_good or _has_other_message(history, profile):
        return Claim.NO_SUCCESS if is_rejected else Claim.UNCLEAR
    # A flow that fails may only have missed the data. But an HTTP redirect can leave an error for the next page.
    is_redirect = (outcome.status or 0) >= HTTPStatus.MULTIPLE_CHOICES
    return Claim.UNCLEAR if is_redirect and outcome.client_failure is not None else Claim.SUCCESS


def _has_other_message(history: History, profile: RequestProfile) -> bool:
    """Return whether the response has a flag or a text that it had neither before nor after the fault.

    A number usually counts what was stored. It is taken for an error code only if the client has failed on it.
    """
    usual = profile.content
    during = history.outcome.content
    after = history.recovery.content
    # Some pages have a new word each time, such as a random name. Then only the loss of a usual one counts.
    if during.has_new_words and (not after.has_new_words or during.lacks_words > after.lacks_words):
        return True
    unusual_paths = {*usual.changed_in(during), *usual.added_in(during)}
    if history.outcome.client_failure is not ClientFailure.AT_ONCE:
        unusual_paths -= during.number_paths
    return bool(unusual_paths.difference(usual.changed_in(after), usual.added_in(after)))
