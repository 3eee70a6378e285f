"""The advice on cells that the cluster refuses, with the entries of `skip` that leave out exactly those cells."""

import sys
from collections.abc import Collection, Iterable
from typing import Final

lazy import yaml

from raftchaos.experiments.cells import CellPosition
from raftchaos.experiments.suite_plan import event_of

_FIELD_SETS: Final = (("event",), ("service",), ("service", "event"), ("service", "dependency", "event"))
"""The fields that an entry may have, the most general ones first."""
_MAX_ENTRIES: Final = 20
"""Nobody would paste more, and a notice has little room."""

type SkipEntry = dict[str, str]


def skip_entries(unwanted: Collection[CellPosition], positions: Iterable[CellPosition]) -> list[SkipEntry]:
    """Return a short list of entries that select the unwanted cells, and no other of a suite's `positions`.

    An entry names no less than it must: with a single cell, it would otherwise also skip what is added later.
    """
    others = set(positions).difference(unwanted)
    remaining = list(unwanted)
    entries = []
    for fields in _FIELD_SETS:
        in_use = {_select(position, fields) for position in others}
        groups: dict[tuple[tuple[str, str], ...], list[CellPosition]] = {}
        for position in remaining:
            groups.setdefault(_select(position, fields), []).append(position)
        remaining = []
        for selection, group in groups.items():
            spans_omitted_fields = all(
                len({_select(position, [field]) for position in group}) > 1
                for field in ("service", "event")
                if field not in fields
            )
            if fields is _FIELD_SETS[-1] or (selection not in in_use and len(group) > 1 and spans_omitted_fields):
                entries.append(dict(selection))
            else:
                remaining += group
    return entries


def _select(position: CellPosition, fields: Iterable[str]) -> tuple[tuple[str, str], ...]:
    event = event_of(position.dependency, position.fault)
    values = {"service": position.service, "dependency": position.dependency, "event": event and event.value}
    return tuple((field, value) for field in fields if (value := values[field]) is not None)


def advise_on_refusal(refused: Collection[CellPosition], positions: Iterable[CellPosition]) -> str:
    """Return the sentence on what to do about some refused cells of a suite that has these `positions`."""
    entries = skip_entries(refused, positions)
    subject = "the cell" if len(refused) == 1 else "the cells"
    if len(entries) > _MAX_ENTRIES:
        return f"If that cause is there to stay, list {subject} under `skip` in the suite's file."
    line = yaml.safe_dump(entries, default_flow_style=True, sort_keys=False, allow_unicode=True, width=sys.maxsize)
    return f"If that cause is there to stay, leave {subject} out in the suite's file: `skip: {line.strip()}`"
