"""How verdicts write numbers."""

from __future__ import annotations


def seconds(ms: float) -> str:
    """A span of time, with two digits that count."""
    return f"{number(ms / 1000)} s"


def percent(share: float) -> str:
    """A part of all."""
    return f"{number(100 * share)} %"


def number(value: float) -> str:
    """With two digits that count, or all before the point."""
    return f"{value:.0f}" if value >= 9.95 else f"{value:.2g}"


def many(count: float) -> str:
    """A count, its thousands apart."""
    return f"{count:,.0f}".replace(",", " ")
