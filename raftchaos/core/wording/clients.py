"""What the clients of a service saw, in words."""

from __future__ import annotations

from collections.abc import Sequence

from raftchaos.core.wording.numbers import many, percent


def clients_saw(seconds: Sequence[tuple[int, int]], hung: int = 0) -> str:
    """One sentence about (requests, failed requests) of one second after another. In `hung` of them somebody
    waited, and nobody was answered. Empty without seconds."""
    if not seconds:
        return ""
    requests, failed = sum(pair[0] for pair in seconds), sum(pair[1] for pair in seconds)
    if hung * 2 > failed:
        return f"in {hung} of {len(seconds)} s no request was answered"
    if not requests:
        return "no request came"
    if not failed:
        return f"none of {many(requests)} requests failed" if requests > 1 else "the only request did not fail"
    dark = [bad for asked, bad in seconds if asked and asked == bad]
    if sum(dark) * 2 > failed:
        return f"in {len(dark)} of {len(seconds)} s every request failed"
    return f"{percent(failed / requests)} of {many(requests)} requests failed"
