"""The sentences about the requests that a scan has dropped."""

from raftchaos.common.text import format_names
from raftchaos.scan.results.scan_result import Refusal
from raftchaos.scan.wording.sentences import describe_outcome, request_label, without_backticks


def describe_refusal(refusal: Refusal) -> str:
    """Return the sentences that quote a refusal, and name the requests that get no further trials because of it."""
    quote = f': "{refusal.message}"' if refusal.message else ""
    others = format_names([request_label(name) for name in refusal.other_requests])
    dropped = f"it, together with {others}" if others else "it"
    return without_backticks(
        f"{request_label(refusal.request)} worked at first, but then {describe_outcome(refusal.outcome)} "
        f"even without faults{quote}. The scan has dropped {dropped}."
    )
