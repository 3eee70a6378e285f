"""Carries out undo plans, without the cluster and without main.

A plan is data. Each step is idempotent; if its target is gone, it succeeds. Synchronous and small: the reaper, the
start of a peer and `raftchaos fault revert` use it.
"""

from __future__ import annotations

import contextlib
import importlib
import socket
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, Final

from raftchaos.errors import RevertFailed
from raftchaos.faults import effects as effects_of
from raftchaos.faults.undo_records import Effects, Step, UndoRecord
from raftchaos.files import socket_name
from raftchaos.records.wire import ask

STEP_TIMEOUT: Final = 0.7
"""A process that does not answer within this is asked again in the next pass, not in this one."""
PLUGIN_STEP: Final = "plugin:"
"""An undo step `plugin:<type>` is carried out by the installed package that has the fault of this type."""

_STEPS: Final[dict[str, str]] = {
    "kubernetes.revert": "raftchaos.faults.kubernetes.records:revert",
    "network.calls": "raftchaos.faults.network.undo:end_calls",
    "network.queue": "raftchaos.faults.network.undo:remove_queue",
    "plugins.revert": "raftchaos.faults.plugins.executables:revert",
    "processes.resume": "raftchaos.faults.processes.undo:resume",
    "resources.end": "raftchaos.faults.resources.undo:end",
    "resources.restore_files": "raftchaos.faults.resources.undo:restore_files",
    "resources.restore_io": "raftchaos.faults.resources.undo:restore_io",
}
"""Where each undo step of the other faults is carried out, as `module:function`: it takes the step, returns what was
done, and raises `RevertFailed` if it is to be tried again. Loaded when the first such step is met."""

_TOGETHER: Final[dict[str, str]] = {"network.rules": "raftchaos.faults.network.undo:delete_rules"}
"""Those of which many cost hardly more than one: it takes all the steps, and returns for each what was done, or a
`RevertFailed`."""


_ORDER: Final = ("proxy.", "processes.", "network.", "resources.restore", "resources.end")
"""The kinds of undo steps as a pass takes them: what others wait for first, and last what others wrote and may hang."""
_SLOW: Final = _ORDER.index("resources.restore")
"""From here on they may take long, or hang on a disk."""


Done = dict[str, int] | RevertFailed
"""What a step did, or why it is to be tried again."""


class UndoPass:
    """One pass over open records. Keeps a connection to each proxy process."""

    def __init__(self) -> None:
        self._proxies: dict[str, socket.socket | None] = {}

    def __enter__(self) -> UndoPass:
        return self

    def __exit__(self, *_: object) -> None:
        for connection in self._proxies.values():
            if connection is not None:
                connection.close()

    def undo(self, record: UndoRecord) -> tuple[Effects, str]:
        """Carry out the plan of one record: see `undo_all`."""
        return next((effects, problem) for _, effects, problem in self.undo_all([record]))

    def undo_all(self, records: Iterable[UndoRecord]) -> Iterator[tuple[UndoRecord, Effects, str]]:
        """Carry out the plans of many records. Yields each record once it is finished, with what each of its faults
        did, and why it is not all reverted ("" if it is).

        Steps that can be reverted together go first. Then each record, those with slow kinds of steps last, so that
        nothing waits for a plug-in that hangs. Within a record slow uses are reverted at the same time, after the
        others. The last step of a use comes first. Every step is tried, even if others fail.
        """
        ordered = sorted(records, key=_last_place)
        together = self._undo_together(ordered)
        for record, done in zip(ordered, together, strict=True):
            yield record, *self._undo(record, done)

    def _undo_together(self, records: Sequence[UndoRecord]) -> list[dict[int, Done]]:
        """For each record, the results of the steps that were done for all records at once, by their index in the plan.
        If a plan repeats a step, only the one done first is among them: the other must be done between other steps."""
        outcomes: list[dict[int, Done]] = [{} for _ in records]
        for kind in (*_TOGETHER, "proxy.revert"):
            found: list[tuple[int, int]] = []
            for number, record in enumerate(records):
                mine = {repr(step): index for index, step in enumerate(record.plan) if step.get("do") == kind}
                found += [(number, index) for index in mine.values()]
            if not found:
                continue
            try:
                work = self.revert_on_proxies if kind == "proxy.revert" else _load(_TOGETHER[kind])
                done = list(work([records[number].plan[index] for number, index in found]))
            except Exception as error:  # noqa: BLE001 - whatever is wrong with them, the others are to be reverted
                done = [RevertFailed(f"the undo steps {kind} failed: {type(error).__name__}: {error}")] * len(found)
            for (number, index), outcome in zip(found, done, strict=True):
                outcomes[number][index] = outcome
        return outcomes

    def _undo(self, record: UndoRecord, together: Mapping[int, Done]) -> tuple[Effects, str]:
        uses: dict[int, list[int]] = {}
        for index in reversed(range(len(record.plan))):
            uses.setdefault(int(record.plan[index].get("use", 0)), []).append(index)
        slow = [steps for steps in uses.values() if any(_place(record.plan[index]) >= _SLOW for index in steps)]
        quick = [steps for steps in uses.values() if steps not in slow]
        undo = partial(self._undo_use, record.plan, together)
        done = list(map(undo, quick))
        if len(slow) > 1:
            with ThreadPoolExecutor(len(slow), "undo") as threads:
                done += threads.map(undo, slow)
        else:
            done += map(undo, slow)
        totals: list[dict[str, int]] = [
            {"touched": 0} for _ in range(max((fault for fault, *_ in done), default=-1) + 1)
        ]
        for fault, effect, _ in done:
            effects_of.add(totals[fault], effect)
        return tuple(totals), "; ".join(dict.fromkeys(failure for *_, failures in done for failure in failures))

    def _undo_use(
        self, plan: Sequence[Step], together: Mapping[int, Done], steps: Sequence[int]
    ) -> tuple[int, dict[str, int], list[str]]:
        """Carry out these steps of a plan. Returns the index of their fault, what it did, and what went wrong."""
        total, failures = {"touched": 0}, []
        for index in steps:
            step = plan[index]
            try:
                done = together[index] if index in together else self._action(str(step.get("do")))(step)
                if isinstance(done, RevertFailed):
                    raise done
                effects_of.add(total, done)
            except RevertFailed as error:
                failures.append(str(error))
            except Exception as error:  # noqa: BLE001 - whatever is wrong with one step, the others are to be reverted
                failures.append(f"the undo step {step.get('do')} failed: {type(error).__name__}: {error}")
        return int(plan[steps[0]].get("fault", 0)), total, failures

    def _action(self, name: str) -> Callable[[Step], dict[str, int]]:
        if name.startswith(PLUGIN_STEP):
            from raftchaos.faults.plugins.packages import undo_of

            return undo_of(name.removeprefix(PLUGIN_STEP))
        if name in _TOGETHER:
            return lambda step: _load(_TOGETHER[name])([step])[0]
        if name not in _STEPS:
            raise RevertFailed(f"this release knows no undo step {name!r}")
        action: Callable[[Step], dict[str, int]] = _load(_STEPS[name])
        return action

    def revert_on_proxies(self, steps: Sequence[Step]) -> list[Done]:
        """Revert faults of proxies, with one request to each proxy process. A process that is gone has none."""
        keys: dict[str, list[str]] = {}
        for step in steps:
            keys.setdefault(str(step["socket"]), []).append(str(step["key"]))
        ended = {path: self._revert_on(path, mine) for path, mine in keys.items()}
        return [
            found if isinstance(found, RevertFailed) else found.get(str(step["key"]), {})
            for step in steps
            for found in [ended[str(step["socket"])]]
        ]

    def _revert_on(self, path: str, keys: list[str]) -> dict[str, dict[str, int]] | RevertFailed:
        try:
            answer = self._ask_proxy(path, {"id": 1, "do": "revert", "what": keys})
        except (OSError, ValueError) as error:
            why = str(error) or type(error).__name__
            return RevertFailed(f"the proxy process behind {path} does not answer: {why}")
        if answer is None:
            return {}
        if answer.get("error") is not None:
            return RevertFailed(f"the proxy process could not revert {', '.join(keys[:3])}: {answer['error']}")
        return {
            str(key): {str(name): int(count) for name, count in dict(effect).items()}
            for key, effect in dict(answer["answer"]).items()
        }

    def _ask_proxy(self, path: str, request: dict[str, Any]) -> dict[str, Any] | None:
        for attempt in (1, 2):
            if path not in self._proxies:
                self._proxies[path] = _connect(path)
            connection = self._proxies[path]
            if connection is None:
                return None
            try:
                return ask(connection, request, time.monotonic() + STEP_TIMEOUT)
            except (OSError, ValueError) as error:
                connection.close()
                del self._proxies[path]
                if attempt == 2 or not isinstance(error, ConnectionError):
                    raise  # otherwise it may just have died: the next connect will show that
        raise AssertionError("unreachable")


def _load(where: str) -> Any:
    module, _, function = where.partition(":")
    return getattr(importlib.import_module(module), function)


def _place(step: Step) -> int:
    name = str(step.get("do"))
    return next((place for place, kind in enumerate(_ORDER) if name.startswith(kind)), len(_ORDER))


def _last_place(record: UndoRecord) -> int:
    return max(map(_place, record.plan), default=0)


def may_hang(record: UndoRecord) -> bool:
    """Whether reverting it may hang: on a disk, for files of a load or of a limit, or in a plug-in."""
    return _last_place(record) >= _SLOW


def _connect(path: str) -> socket.socket | None:
    """A connection to a control socket; None if nobody listens there."""
    with contextlib.ExitStack() as stack:
        connection = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_STREAM))
        connection.settimeout(STEP_TIMEOUT)
        try:
            with socket_name(Path(path)) as name:
                connection.connect(name)
        except (FileNotFoundError, ConnectionRefusedError):
            return None
        stack.pop_all()
        return connection
