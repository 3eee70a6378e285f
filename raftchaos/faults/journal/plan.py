"""Executes undo plans, without help from the cluster or the main process.

Each record of the undo journal holds one plan, which covers several injections. A step succeeds if its target no longer
exists. It returns the fault's effect. For example, `affected` counts the things that the fault affected, such as
packets or processes. A *pass* is one attempt to execute the plans. Proxy faults are reverted by a request to the data
plane.

In a step, the field `do` names the action. The fields `fault` and `use` hold the indexes of the step's fault and of its
injection.

This module is used by the reaper (the watchdog process), by the peer at startup, and by `raftchaos fault
revert`. It is therefore synchronous and has few dependencies.
"""

import contextlib
import importlib
import os
import signal
import socket
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, Final

from raftchaos.common.errors import RevertFailed
from raftchaos.common.records.wire import send_request
from raftchaos.common.system.portability import peer_credentials, short_socket_path
from raftchaos.faults.journal.records import Effects, UndoRecord, UndoStep
from raftchaos.faults.results import counters
from raftchaos.proxy.control.socket_paths import draining_socket_paths
from raftchaos.proxy.measurement.effects import merge_effects_by_key
lazy from raftchaos.faults.journal.plugin_steps import find_undo_handler

STEP_TIMEOUT_SECONDS: Final = 0.7
"""The time that a data plane has to respond. After a timeout, the step is retried in the next pass."""
PLUGIN_STEP_PREFIX: Final = "plugin:"
"""An undo step `plugin:<type>` is handled by the installed package that provides that fault type."""

_STEP_HANDLERS: Final[dict[str, str]] = {
    "kubernetes.revert": "raftchaos.faults.kubernetes.remote_journal:revert",
    "network.calls": "raftchaos.faults.network.undo:end_outbound_redirect",
    "network.delay": "raftchaos.faults.network.undo:kill_delay_worker",
    "network.queue": "raftchaos.faults.network.undo:remove_qdisc",
    "plugins.revert": "raftchaos.faults.plugins.executables:revert",
    "processes.resume": "raftchaos.faults.process.undo:resume",
    "proxy.keys": "raftchaos.faults.redirect.undo:delete_keys",
    "resources.end": "raftchaos.faults.stress.undo:stop_stressor",
    "resources.restore_files": "raftchaos.faults.stress.undo:restore_file_limit",
    "resources.restore_io": "raftchaos.faults.stress.undo:restore_io_limits",
}
"""The handler of each kind of step, as `module:function`. Each module is imported on first use.

A handler takes the step and returns effect counters. It raises `RevertFailed` if the step must be retried.
"""

_BATCH_HANDLERS: Final[dict[str, str]] = {"network.rules": "raftchaos.faults.network.undo:delete_rules"}
"""The handlers of steps that are much cheaper in a batch. Each takes a list and returns a `StepOutcome` per step."""


_STEP_PREFIXES_BY_RANK: Final = ("proxy.", "processes.", "network.", "resources.restore", "resources.end")
"""The prefixes of action names. A step's *rank* is the index of its prefix, and a pass sorts records by rank.

A record has the highest rank of its steps. Faults that hinder other reverts have the lowest ranks and come first.
Plug-in steps match no prefix and come last.
"""
_FIRST_SLOW_RANK: Final = _STEP_PREFIXES_BY_RANK.index("resources.restore")
"""Steps of this rank or higher may be slow, or hang on a disk."""


StepOutcome = dict[str, int] | RevertFailed
"""The effect counters of a step, or the error if the step must be retried."""


class UndoPass:
    """A single attempt to revert open records. It keeps one connection to each data plane until it is closed."""

    def __init__(self) -> None:
        self._connections: dict[str, socket.socket | None] = {}
        self._ends_redirect = False

    def __enter__(self) -> UndoPass:
        return self

    def __exit__(self, *_: object) -> None:
        for connection in self._connections.values():
            if connection is not None:
                connection.close()

    def undo(self, record: UndoRecord) -> tuple[Effects, str]:
        """Execute the plan of one record, and return its effects and a description of what failed ("" on success)."""
        return next((effects, problem) for _, effects, problem in self.undo_all([record]))

    def undo_all(self, records: Iterable[UndoRecord]) -> Iterator[tuple[UndoRecord, Effects, str]]:
        """Execute the plans of many records. Every step is attempted, even if others fail.

        Steps that can be batched run first. The remaining steps run record by record. Records with slow steps come
        last, so that a hung plug-in delays no other fault. Within a record, the quick injections are reverted first,
        and then the slow ones are reverted concurrently. The steps of one injection run in reverse order.

        Yields:
            For each record, as soon as it is finished: the record, the counters of its faults, and a description of
            what failed ("" on success).
        """
        ordered = sorted(records, key=_record_rank)
        batch_results = self._run_batches(ordered)
        for record, outcomes in zip(ordered, batch_results, strict=True):
            yield record, *self._undo_record(record, outcomes)

    def _run_batches(self, records: Sequence[UndoRecord]) -> list[dict[int, StepOutcome]]:
        """Run the steps that can be batched. Return a dict for each record, which maps step indexes to outcomes.

        If a plan repeats a step, only its last occurrence is batched, since plans run in reverse. Earlier occurrences
        run individually, in their normal order.
        """
        outcomes: list[dict[int, StepOutcome]] = [{} for _ in records]
        for kind in (*_BATCH_HANDLERS, "proxy.revert"):
            step_locations: list[tuple[int, int]] = []
            for record_index, record in enumerate(records):
                index_by_step = {repr(step): index for index, step in enumerate(record.plan) if step.get("do") == kind}
                step_locations += [(record_index, index) for index in index_by_step.values()]
            if not step_locations:
                continue
            try:
                handler = self.revert_on_proxies if kind == "proxy.revert" else _import_handler(_BATCH_HANDLERS[kind])
                steps = [records[record_index].plan[index] for record_index, index in step_locations]
                batch_outcomes = list(handler(steps))
            except Exception as error:  # noqa: BLE001 - a failed batch must not stop the other steps
                failure = RevertFailed(f"the undo steps {kind} failed: {type(error).__name__}: {error}")
                batch_outcomes = [failure] * len(step_locations)
            for (record_index, index), outcome in zip(step_locations, batch_outcomes, strict=True):
                outcomes[record_index][index] = outcome
        return outcomes

    def _undo_record(self, record: UndoRecord, batch_results: Mapping[int, StepOutcome]) -> tuple[Effects, str]:
        steps_by_injection: dict[int, list[int]] = {}
        for index in reversed(range(len(record.plan))):
            injection_index = int(record.plan[index].get("use", 0))
            steps_by_injection.setdefault(injection_index, []).append(index)
        slow_injections = [
            steps
            for steps in steps_by_injection.values()
            if any(_step_rank(record.plan[index]) >= _FIRST_SLOW_RANK for index in steps)
        ]
        quick_injections = [steps for steps in steps_by_injection.values() if steps not in slow_injections]
        undo = partial(self._undo_injection, record.plan, batch_results)
        outcomes = list(map(undo, quick_injections))
        if len(slow_injections) > 1:
            with ThreadPoolExecutor(len(slow_injections), "undo") as threads:
                outcomes += threads.map(undo, slow_injections)
        else:
            outcomes += map(undo, slow_injections)
        fault_count = max((fault_index for fault_index, *_ in outcomes), default=-1) + 1
        totals: list[dict[str, int]] = [{"affected": 0} for _ in range(fault_count)]
        for fault_index, effect, _ in outcomes:
            counters.add(totals[fault_index], effect)
        unique_failures = dict.fromkeys(failure for *_, failures in outcomes for failure in failures)
        return tuple(totals), "; ".join(unique_failures)

    def _undo_injection(
        self, plan: Sequence[UndoStep], batch_results: Mapping[int, StepOutcome], steps: Sequence[int]
    ) -> tuple[int, dict[str, int], list[str]]:
        """Run the steps of one injection, given as indexes into `plan`.

        Returns the index of the injection's fault, the summed counters, and a message for each failed step.
        """
        total = {"affected": 0}
        failures = []
        for index in steps:
            step = plan[index]
            try:
                outcome = (
                    batch_results[index] if index in batch_results else self._handler_for(str(step.get("do")))(step)
                )
                if isinstance(outcome, RevertFailed):
                    raise outcome
                counters.add(total, outcome)
            except RevertFailed as error:
                failures.append(str(error))
            except Exception as error:  # noqa: BLE001 - a failed step must not stop the other steps
                failures.append(f"the undo step {step.get('do')} failed: {type(error).__name__}: {error}")
        return int(plan[steps[0]].get("fault", 0)), total, failures

    def _handler_for(self, name: str) -> Callable[[UndoStep], dict[str, int]]:
        if name.startswith(PLUGIN_STEP_PREFIX):
            # Reading entry points takes many modules, which the reaper otherwise does without.
            return find_undo_handler(name.removeprefix(PLUGIN_STEP_PREFIX))
        if name in _BATCH_HANDLERS:
            return lambda step: _import_handler(_BATCH_HANDLERS[name])([step])[0]
        if name not in _STEP_HANDLERS:
            raise RevertFailed(f"this release does not know the undo step {name!r}")
        handler: Callable[[UndoStep], dict[str, int]] = _import_handler(_STEP_HANDLERS[name])
        return handler

    def revert_on_proxies(self, steps: Sequence[UndoStep]) -> list[StepOutcome]:
        """Revert proxy faults with one request per data plane. A data plane that has exited has no faults."""
        self._ends_redirect = any(step.get("is_redirected") for step in steps)
        keys_by_socket: dict[str, list[str]] = {}
        for step in steps:
            keys_by_socket.setdefault(str(step["socket"]), []).append(str(step["key"]))
        responses = {path: self._revert_on_all_processes(path, keys) for path, keys in keys_by_socket.items()}
        outcomes: list[StepOutcome] = []
        for step in steps:
            response = responses[str(step["socket"])]
            outcomes.append(response if isinstance(response, RevertFailed) else response.get(str(step["key"]), {}))
        return outcomes

    def _revert_on_all_processes(self, path: str, keys: list[str]) -> dict[str, dict[str, int]] | RevertFailed:
        """Revert faults in the data plane, and in the processes that still relay connections from before an upgrade."""
        responses = [self._revert_on_data_plane(path, keys)]
        # The listing comes second, so that it includes a process whose socket has just been renamed.
        try:
            draining_paths = draining_socket_paths(Path(path))
        except OSError as error:
            return RevertFailed(f"cannot look for the draining proxy processes beside {path}: {error.strerror}")
        responses += [self._revert_on_data_plane(str(draining_path), keys) for draining_path in draining_paths]
        effects = []
        for response in responses:
            if isinstance(response, RevertFailed):
                return response
            effects.append(response)
        return merge_effects_by_key(effects)

    def _revert_on_data_plane(self, path: str, keys: list[str]) -> dict[str, dict[str, int]] | RevertFailed:
        try:
            response = self._request(path, {"id": 1, "operation": "revert", "argument": keys})
        except (OSError, ValueError) as error:
            reason = str(error) or type(error).__name__
            return RevertFailed(f"the proxy process at {path} does not respond: {reason}")
        if response is None:
            return {}
        if response.get("error") is not None:
            return RevertFailed(f"the proxy process could not revert {', '.join(keys[:3])}: {response['error']}")
        return {
            str(key): {str(name): int(count) for name, count in dict(effect).items()}
            for key, effect in dict(response["result"]).items()
        }

    def _request(self, path: str, request: dict[str, Any]) -> dict[str, Any] | None:
        """Send a request to a data plane and return the response, or None if the data plane is not running."""
        for attempt in (1, 2):
            if path not in self._connections:
                self._connections[path] = _connect(path)
            connection = self._connections[path]
            if connection is None:
                return None
            try:
                return send_request(connection, request, time.monotonic() + STEP_TIMEOUT_SECONDS)
            except (OSError, ValueError) as error:
                del self._connections[path]
                with connection:
                    if self._ends_redirect and isinstance(error, TimeoutError) and _kill_if_frozen(connection):
                        return None
                if attempt == 2 or not isinstance(error, ConnectionError):
                    # Only a first ConnectionError is retried: reconnecting shows whether the process died.
                    raise
        raise AssertionError("unreachable")


def _kill_if_frozen(connection: socket.socket) -> bool:
    """Kill a data plane that has not responded, unless it is merely busy, and return whether it was killed.

    Nothing else releases the clients that were redirected to it. Raises OSError.
    """
    pid = peer_credentials(connection).pid
    state = Path(f"/proc/{pid}/stat").read_text(errors="replace").rpartition(")")[2].split()[0]
    if state == "R":
        return False
    os.kill(pid, signal.SIGKILL)
    return True


def _import_handler(reference: str) -> Any:
    module, _, function = reference.partition(":")
    return getattr(importlib.import_module(module), function)


def _step_rank(step: UndoStep) -> int:
    name = str(step.get("do"))
    return next(
        (rank for rank, prefix in enumerate(_STEP_PREFIXES_BY_RANK) if name.startswith(prefix)),
        len(_STEP_PREFIXES_BY_RANK),
    )


def _record_rank(record: UndoRecord) -> int:
    return max(map(_step_rank, record.plan), default=0)


def may_hang(record: UndoRecord) -> bool:
    """Return whether reverting a record may hang, because it runs a plug-in or a `resources.*` step."""
    return _record_rank(record) >= _FIRST_SLOW_RANK


def _connect(path: str) -> socket.socket | None:
    """Connect to a control socket, or return None if no process listens on it."""
    with contextlib.ExitStack() as stack:
        connection = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_STREAM))
        connection.settimeout(STEP_TIMEOUT_SECONDS)
        try:
            with short_socket_path(Path(path)) as name:
                connection.connect(name)
        except FileNotFoundError, ConnectionRefusedError:
            return None
        stack.pop_all()
        return connection
