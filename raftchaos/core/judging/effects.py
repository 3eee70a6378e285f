"""Whether a fault did as much as it had promised. Who survives a part of it has not survived the fault."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from raftchaos.core.wording.numbers import percent
from raftchaos.model.described import untouchable

_WHOLE: Final = 0.9
"""Part of an amount that counts as all of it."""
_SHARED: Final = 0.5
"""The same where a load competes with the service: it gets its turn, and no more."""
_AMOUNTS: Final = {
    "cpu_load": ("CPU time", _SHARED),
    "disk_fill": ("disk space", _WHOLE),
    "file_descriptors": ("files", _WHOLE),
    "memory_pressure": ("memory", _WHOLE),
}


def shortfall(fault: str, effect: Mapping[str, int]) -> str:
    """What a fault of this type fell short of, by its counts `asked` and `reached` in one run: "reached 41 % of the
    promised memory". Empty if it did enough, or had promised no amount. Connections that it could not read have
    been spared, so it falls short of them too."""
    if spared := untouchable(effect):
        return spared
    asked, reached = effect.get("asked", 0), effect.get("reached", 0)
    what, enough = _AMOUNTS.get(fault, ("amount", _WHOLE))
    return f"reached {percent(reached / asked)} of the promised {what}" if reached < enough * asked else ""
