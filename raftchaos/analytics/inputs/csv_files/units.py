"""Converts between the units in which Grafana's formatted data shows the values of one series."""

import re
from collections.abc import Collection
from typing import Final

_PREFIXES: Final = {
    **{prefix: 1024.0**power for power, prefix in enumerate(("Ki", "Mi", "Gi", "Ti", "Pi", "Ei"), 1)},
    **{prefix: 1e3**power for power, prefix in enumerate("kMGTPE", 1)},
    **{prefix: 1e3**power for power, prefix in enumerate(("K", "Mil", "Bil", "Tri", "Quadr"), 1)},
    **{prefix: 1e-3**power for power, prefix in enumerate("mµnp", 1)},
    "\N{GREEK SMALL LETTER MU}": 1e-6,
    "u": 1e-6,
    "B": 1e9,  # A billion, in counts and currencies.
}
_SECONDS_PER_UNIT: Final = {
    **dict.fromkeys(("sec", "secs", "second", "seconds"), 1.0),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60.0),
    **dict.fromkeys(("h", "hour", "hours"), 3_600.0),
    **dict.fromkeys(("d", "day", "days"), 86_400.0),
    **dict.fromkeys(("week", "weeks"), 604_800.0),
    **dict.fromkeys(("year", "years"), 31_536_000.0),
}
_COUNTS: Final = {"K": 1e3, "M": 1e6, "B": 1e9, "T": 1e12}
_ABBREVIATED_RATE: Final = re.compile(r"(?P<count>[KMBT]) (?P<rate>\w+/\w+)")


def expand_count(unit: str) -> tuple[float, str]:
    """Split the `K req/s` of `1.2K req/s` into 1,000 and `req/s`. Any other unit has the factor 1."""
    match = _ABBREVIATED_RATE.fullmatch(unit)
    return (_COUNTS[match["count"]], match["rate"]) if match else (1.0, unit)


def common_scale(units: Collection[str]) -> tuple[str, dict[str, float]] | None:
    """Return one unit for values in all `units`, and the factor from each to it. None if they measure different things.

    That is the largest of the units, unless they only abbreviate plain numbers, as `K` and `Mil` do.
    """
    if len(units) <= 1:
        return next(iter(units), ""), dict.fromkeys(units, 1.0)
    meanings = {unit: _meanings(unit) for unit in units}
    shared_bases = set.intersection(*(set(factors) for factors in meanings.values()))
    if not shared_bases:
        return None
    base = min(shared_bases, key=len)
    factors = {unit: meanings[unit][base] for unit in units}
    if not base:
        return base, factors
    largest = max(sorted(factors), key=factors.__getitem__)
    return largest, {unit: factor / factors[largest] for unit, factor in factors.items()}


def _meanings(unit: str) -> dict[str, float]:
    """Return each base unit of which `unit` may be a multiple, with the factor. `m` is a minute or a thousandth."""
    meanings = {
        unit.removeprefix(prefix).lstrip(): factor for prefix, factor in _PREFIXES.items() if unit.startswith(prefix)
    }
    if unit in _SECONDS_PER_UNIT:
        meanings["s"] = _SECONDS_PER_UNIT[unit]
    return {**meanings, unit: 1.0}
