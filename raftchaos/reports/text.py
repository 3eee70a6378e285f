"""Numbers, durations and times as reports and the command line show them."""

from datetime import UTC, datetime
from typing import Final

from raftchaos.common.verdict import Verdict

VERDICT_SYMBOLS: Final = {
    Verdict.PASSED: "✓",
    Verdict.FAILED: "✕",
    Verdict.INCONCLUSIVE: "?",
    Verdict.OBSERVED: "◉",
}


def as_sentence(clause: str) -> str:
    """Return a clause with a capital letter at the start and a period at the end."""
    return f"{clause[:1].upper()}{clause[1:]}{'' if clause.endswith('.') else '.'}"


def format_timestamp(wall_ms: int) -> str:
    """Format a time as a date and a time of day in UTC."""
    return f"{datetime.fromtimestamp(wall_ms / 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"


def time_of_day(wall_ms: int) -> str:
    """Format a time as a time of day in UTC."""
    return f"{datetime.fromtimestamp(wall_ms / 1000, UTC):%H:%M:%S} UTC"


def format_duration(seconds: float) -> str:
    """Format a duration, such as `0.4 s`, `42 s`, `3 min 5 s` or `2 h 10 min`."""
    if seconds < 10:
        return with_nonbreaking_spaces(f"{seconds:.1f}".removesuffix(".0") + " s")
    whole_seconds = round(seconds)
    if whole_seconds < 120:
        return with_nonbreaking_spaces(f"{whole_seconds} s")
    if whole_seconds < 7200:
        return with_nonbreaking_spaces(f"{whole_seconds // 60} min {whole_seconds % 60} s".removesuffix(" 0 s"))
    return with_nonbreaking_spaces(f"{whole_seconds // 3600} h {whole_seconds % 3600 // 60} min".removesuffix(" 0 min"))


def format_percentage(count: int, total: int) -> str:
    """Format `count` as a percentage of `total`, with two significant digits."""
    percent = 100 * count / total if total else 0.0
    return with_nonbreaking_spaces(f"{percent:.0f} %" if percent >= 10 or not percent else f"{percent:.2g} %")


def format_count(count: int) -> str:
    """Format an integer with spaces between its thousands."""
    return with_nonbreaking_spaces(f"{count:,}".replace(",", " "))


def count_of(count: int, noun: str) -> str:
    """Return a count with a noun whose plural ends in "s", such as "1 request" or "2 requests"."""
    return f"{format_count(count)} {noun}{'' if count == 1 else 's'}"


def format_latency(latency_ms: float | None) -> str:
    """Format a latency, or return a dash for None."""
    if latency_ms is None:
        return "–"
    if latency_ms >= 10_000:
        return format_duration(latency_ms / 1000)
    return with_nonbreaking_spaces(f"{latency_ms:.0f} ms" if latency_ms >= 9.95 else f"{latency_ms:.1f} ms")


def with_nonbreaking_spaces(text: str) -> str:
    """Return the text with each space replaced by a nonbreaking space."""
    return text.replace(" ", "\u00a0")
