"""Recognizes a trial whose result is known, because an earlier one was the same experiment.

If a call has failed once and the request has not made it again, a lasting failure would have met nothing else. That is
no guess about similar code: the trace shows that both faults select the same calls.

The checks then judge the earlier history. The trial runs after all if one of them sees a new weakness, in a replay, and
with `--verify`, which sees more than the trace does.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import replace
from typing import Final

from raftchaos.common.records.record import pack
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.trials import Preparation, Procedure, Trial
from raftchaos.scan.planning.paths import selected_calls

_MAX_CALLS: Final = 200_000
"""The number of calls in all histories that are kept, which take about 80 MB."""


class KnownResults:
    """Keeps the histories that can stand for other trials with the same kind of fault at the same call."""

    def __init__(self) -> None:
        self._histories: defaultdict[bytes, list[History]] = defaultdict(list)
        self._call_count = 0

    def remember(self, history: History) -> None:
        """Keep a history if its trace is complete, and if the service has recovered at once."""
        key = _key_without_position(history.trial)
        is_complete = history.gap is None and history.has_response
        has_recovered = not (history.recovery.needs_restart or history.recovery.failed_requests)
        if key is not None and is_complete and has_recovered and self._call_count < _MAX_CALLS:
            self._histories[key].append(history)
            self._call_count += len(history.trace) + len(history.later_calls)

    def forget(self, trial: Trial) -> None:
        """Drop the history of a trial that has done damage after all, and those of the similar ones."""
        if (key := _key_without_position(trial)) is not None:
            self._histories.pop(key, None)

    def history_of(self, trial: Trial) -> History | None:
        """Return the history that a trial would have, or None if it has to run."""
        key = _key_without_position(trial)
        for history in () if key is None else self._histories.get(key, ()):
            selected = selected_calls(trial, history.trace)
            is_same_experiment = selected == selected_calls(history.trial, history.trace)
            if selected and is_same_experiment and all(call.fault_ids for call in selected):
                return replace(history, trial=trial)
        return None


def _key_without_position(trial: Trial) -> bytes | None:
    """Return a value that is equal for plain sends whose only faults differ in no more than the selected calls."""
    is_plain = trial.procedure is Procedure.SEND and trial.preparation is Preparation.NONE and not trial.context
    if not is_plain or len(trial.faults) != 1:
        return None
    (fault,) = trial.faults
    parameters = dict(fault.parameters)
    if parameters.pop("call", {}).get("name") != trial.call:
        return None
    return pack((trial.site, fault.type, parameters))
