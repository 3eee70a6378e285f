"""A synchronous API for injecting faults in tests, with handles through which a test controls proxies and faults.

All test processes share one peer. Each fault is submitted to that peer as a task, which is a chaos experiment with a
single step. An execution of that step is called a run. The task is submitted when the fault's `with` block begins, and
cancelled when the block ends.
"""

import asyncio
import inspect
import os
import threading
import time
import warnings
from collections.abc import Callable, Coroutine, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ContextDecorator, closing, contextmanager, suppress
from functools import partial
from typing import Any, Final

import msgspec

from raftchaos.client.api_client import Client
from raftchaos.client.reverts.wording import unconfirmed_error
from raftchaos.cluster.state.run_reasons import FIRST_ATTEMPT_LATE
from raftchaos.common.errors import Halted, InjectionFailed, InvalidDocument, RaftchaosError, Refused
from raftchaos.common.network.address import UNIX_PREFIX, parse_address
from raftchaos.common.schema.errors import closest_match
from raftchaos.experiments.reasons.execution import (
    CancelRequested,
)
from raftchaos.experiments.statuses import FINAL_TASK_STATUSES
from raftchaos.proxy.catalog import PROXY_FAULTS, proxy_fault_type
from raftchaos.proxy.results.coverage import Coverage
from raftchaos.proxy.results.coverage_text import describe_misses
from raftchaos.proxy.results.effects import AFFECTED_COUNTER
from raftchaos.testing.shared_peer import NODE_NAME, Member
lazy from raftchaos.verdicts.results.tasks import TaskView

_MAX_FAULT_SECONDS: Final = 3600.0
"""The time after which a fault ends even if its test hangs."""
_TRANSITION_TIMEOUT_SECONDS: Final = 30.0
"""The time allowed for injecting or reverting a fault. It is generous because the machine may be busy."""
_POLL_INTERVAL_SECONDS: Final = 0.01
_BLOCK_ENDED_REASON: Final = "its block has ended"
"""The reason that this module gives when it cancels a task. A task with any other reason has ended prematurely."""


class NoEffectWarning(UserWarning):
    """A warning that a fault affected nothing, so the test did not exercise the intended failure."""


class RealTimeLoop(asyncio.SelectorEventLoop):
    """An event loop whose clock keeps running while a test freezes time, for example with freezegun."""

    time = staticmethod(time.monotonic)


@contextmanager
def background_loop() -> Iterator[asyncio.AbstractEventLoop]:
    """Run an event loop in its own thread, where it stays responsive while the test is busy."""
    with closing(RealTimeLoop()) as loop:
        thread = threading.Thread(target=loop.run_forever, name="raftchaos", daemon=True)
        thread.start()
        try:
            yield loop
        finally:
            run_on(loop, loop.shutdown_default_executor())
            loop.call_soon_threadsafe(loop.stop)
            thread.join()


def run_on[T](loop: asyncio.AbstractEventLoop, coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine on the event loop of another thread, and wait for its result."""
    return asyncio.run_coroutine_threadsafe(coroutine, loop).result()


class FaultInjector:
    """A blocking client of the shared peer, which injects faults on behalf of one test process."""

    def __init__(self, member: Member) -> None:
        self.peer = member.peer
        """The address of the peer's API, for `raftchaos.Client` and `raftchaos --peer`."""
        self._member = member
        self._abandoned_tasks: dict[str, dict[str, Any]] = {}
        """The document of each task whose block never began, but which the peer may have accepted or may yet accept."""

    @contextmanager
    def fault(
        self, type_: str, parameters: Mapping[str, Any] | None = None, *, warning_stack_level: int = 3
    ) -> Iterator[Fault]:
        """Inject a fault on this machine for the duration of the block.

        docs/reference/faults.md lists the types and their parameters. A fault that affects nothing causes an
        `NoEffectWarning` warning, with `warning_stack_level` as its `stacklevel`.

        Raises:
            InvalidDocument: The parameters are invalid.
            Refused: This machine lacks a capability that the fault needs.
            InjectionFailed: The fault could not be injected, or did not stay active until the end of the block.
        """
        fault = Fault(self, type_, f"{self._member.task_id_prefix}{type_}-{os.urandom(4).hex()}")
        document = _fault_experiment(type_, parameters or {})
        self._revert_abandoned_tasks()
        try:
            self.call_api(lambda client: _inject(client, document, fault.task))
        except InvalidDocument, Refused:
            raise
        except BaseException as error:  # For example, the submission or the test itself has timed out.
            self._abandoned_tasks[fault.task] = document
            try:
                self._revert_abandoned_tasks()
            except (RaftchaosError, TimeoutError) as revert_error:
                error.add_note(f"The fault may be active; it is reverted at the fixture's next use: {revert_error!r}")
            raise
        try:
            yield fault
        finally:
            fault.record_end(self.call_api(lambda client: _revert(client, fault.task)))
        if not (fault.affected or fault.may_be_untouched):
            hint = ""
            if fault.unaffected_connections:
                hint = f": it {fault.unaffected_connections}"
            elif type_ in PROXY_FAULTS:
                hint = ": does your program connect to the address of the proxy?"
            warnings.warn(f"the fault {type_} affected nothing{hint}", NoEffectWarning, stacklevel=warning_stack_level)

    def _revert_abandoned_tasks(self) -> None:
        """Make sure that no abandoned task has an active fault, now or later.

        Raises:
            RaftchaosError, TimeoutError: The peer does not respond. The next call tries again.
        """
        for task, document in list(self._abandoned_tasks.items()):
            self.call_api(partial(_withdraw, document=document, task=task))
            del self._abandoned_tasks[task]

    def call_api[T](self, request: Callable[[Client], Coroutine[Any, Any, T]]) -> T:
        """Run `request` with a client of the peer, and return its result.

        The request runs in its own thread, because the calling thread may already have a running event loop.
        """

        async def send_request() -> T:
            async with Client([self.peer]) as client:
                return await request(client)

        def run_in_new_loop() -> T:
            with asyncio.Runner(loop_factory=RealTimeLoop) as runner:
                return runner.run(send_request())

        with ThreadPoolExecutor(1, "raftchaos") as pool:
            return pool.submit(run_in_new_loop).result()


class Proxy:
    """A proxy in front of a service, with a method for each proxy fault, such as `latency(latency_ms=300)`.

    Each method takes the parameters that docs/reference/faults.md lists for its fault, but spelled in snake_case. If a
    parameter is a mapping, its keys keep their camelCase spelling.
    """

    def __init__(self, injector: FaultInjector, name: str, address: str, label: str) -> None:
        self.name = name
        """The unique name under which the proxy is registered with the peer."""
        self.label = label
        """The name that the test chose."""
        self.address = address
        """The HOST:PORT to which the program under test connects."""
        self.host, self.port = ("", 0) if address.startswith(UNIX_PREFIX) else parse_address(address)
        self._injector = injector

    def __getattr__(self, type_: str) -> Callable[..., ProxyFault]:
        """Return the method for the fault `type_`. The method returns a context manager that injects the fault."""
        if type_ not in PROXY_FAULTS:
            suggestion = closest_match(type_, PROXY_FAULTS)
            hint = f"; did you mean {suggestion}?" if suggestion else ""
            raise AttributeError(f"there is no fault {type_!r} for proxies{hint}", name=type_, obj=self)
        declaration = proxy_fault_type(type_)

        def fault(**parameters: Any) -> ProxyFault:
            for name in parameters.keys() - set(declaration.parameters.__struct_fields__):
                suggestion = closest_match(name, declaration.parameters.__struct_fields__)
                raise TypeError(
                    f"{type_} has no parameter {name!r}" + (f"; did you mean {suggestion}?" if suggestion else "")
                )
            parsed_parameters = declaration.parameters(**parameters)
            camel_case_names = dict(
                zip(parsed_parameters.__struct_fields__, parsed_parameters.__struct_encode_fields__, strict=True)
            )
            camel_case_parameters = {
                camel_case_names[name]: msgspec.to_builtins(value) for name, value in parameters.items()
            }
            return ProxyFault(self._injector, self.name, type_, camel_case_parameters)

        fault.__name__ = type_
        fault.__doc__ = declaration.summary
        fault.__signature__ = inspect.signature(declaration.parameters)  # type: ignore[attr-defined]
        return fault

    def __dir__(self) -> list[str]:
        return [*super().__dir__(), *PROXY_FAULTS]


class ProxyFault(ContextDecorator):
    """The description of a fault at a proxy. As a context manager, it injects the fault for the block's duration."""

    def __init__(self, injector: FaultInjector, proxy: str, type_: str, parameters: Mapping[str, Any]) -> None:
        self._type = type_
        self._parameters = {**parameters, "proxy": proxy}
        self._injector = injector
        self._injections: list[AbstractContextManager[Fault]] = []

    def __enter__(self) -> Fault:
        # The warning must point past this method and `contextlib`, at the test's `with` statement.
        injection = self._injector.fault(self._type, self._parameters, warning_stack_level=4)
        fault = injection.__enter__()
        self._injections.append(injection)
        return fault

    def __exit__(self, *exception_info: Any) -> bool | None:
        return self._injections.pop().__exit__(*exception_info)


class Fault:
    """A handle for an injected fault, which remains usable after the fault is reverted."""

    def __init__(self, injector: FaultInjector, type_: str, task: str) -> None:
        self.task = task
        """The ID of the task that injects the fault."""
        self._type = type_
        self._injector = injector
        self._affected: int | None = None

    unaffected_connections = ""
    """A phrase about connections that the fault could not affect, such as "could not affect 3 connections with TLS".

    It is set when the fault is reverted, and is empty if there were no such connections.
    """
    may_be_untouched = False
    """Whether to suppress the `NoEffectWarning` warning."""

    @property
    def affected(self) -> int:
        """The number of connections, requests, processes or other targets that the fault has affected so far."""
        if self._affected is not None:
            return self._affected
        active_faults = self._injector.call_api(lambda client: client.active_faults())
        return sum(
            fault.effect.get(AFFECTED_COUNTER, 0) for fault in active_faults if fault.run.startswith(f"{self.task}/")
        )

    def record_end(self, view: TaskView) -> None:
        """Record the final state of the fault's task.

        Raises:
            InjectionFailed: The fault did not stay active until the end of its block.
        """
        step = view.steps[0]
        self._affected = sum(effect.get(AFFECTED_COUNTER, 0) for effect in step.effects or ())
        self.unaffected_connections = describe_misses(
            miss for effect in step.effects or () for miss in Coverage.from_effect(effect).could_not_be_affected
        )
        runs_of_block = [run for run in step.runs if run.reason != FIRST_ATTEMPT_LATE]
        ended_with_block = _was_only_cancelled_by_block(view)
        stayed_active = ended_with_block and len(runs_of_block) == 1
        # A one-shot fault, such as killing a process, acts once and is not expected to stay active.
        if not (stayed_active or step.faults[0].one_shot):
            reason = _run_reason(view) if ended_with_block else view.reason
            raise InjectionFailed(
                f"the fault {self._type} was not active until the end of its block: {reason}",
                hint="the rest of the block ran without the fault",
            )


def _fault_experiment(type_: str, parameters: Mapping[str, Any]) -> dict[str, Any]:
    step = {"name": type_, "scenario": type_, "durationSeconds": _MAX_FAULT_SECONDS, "parameters": dict(parameters)}
    return {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": f"test-{type_.replace('_', '-')}"},
        "spec": {"targetNodes": {"names": [NODE_NAME]}, "steps": [step]},
    }


async def _inject(client: Client, document: Mapping[str, Any], task: str) -> None:
    """Submit the fault's task and wait until the fault is active.

    A run's `active_ms` is the time at which its fault became active, or 0 until then.
    """
    # The client's own timeout limits the submission, because only its error says whether the peer may have the task.
    view = await client.submit(document, task_id=task)
    try:
        async with asyncio.timeout(_TRANSITION_TIMEOUT_SECONDS):
            while view.status not in FINAL_TASK_STATUSES and not any(run.active_ms for run in view.steps[0].runs):
                await asyncio.sleep(_POLL_INTERVAL_SECONDS)
                view = await client.task(task)
    except TimeoutError:
        reason = _run_reason(await client.task(task))
        raise InjectionFailed(f"{task} was not active within {_TRANSITION_TIMEOUT_SECONDS:.0f} s: {reason}") from None
    if view.status in FINAL_TASK_STATUSES and not any(run.active_ms for run in view.steps[0].runs):
        raise InjectionFailed(f"{task} could not be injected: {view.reason or _run_reason(view)}")


def _was_only_cancelled_by_block(view: TaskView) -> bool:
    """Return whether the end of its block is the only reason for which a task has ended."""
    if view.reason_category is not None or len(view.reasons) != 1:
        return False
    (reason,) = view.reasons
    return reason.is_of(CancelRequested) and reason.facts["message"] == _BLOCK_ENDED_REASON


def _run_reason(view: TaskView) -> str:
    """Return the reason why the task's latest run is waiting or has failed."""
    return next((run.reason for run in reversed(view.steps[0].runs) if run.reason), "no reason is known")


async def _withdraw(client: Client, document: dict[str, Any], task: str) -> None:
    """Revert the fault of a task whose submission may still be on its way.

    Cancelling alone would fail if the peer has not accepted the task yet, and the fault would begin afterward.
    Submissions with the same ID are idempotent, so once the task exists, the delayed submission has no effect.
    """
    try:
        await client.submit(document, task_id=task)
    except Halted, InvalidDocument, Refused:
        return
    await _revert(client, task)


async def _revert(client: Client, task: str) -> TaskView:
    """Cancel the fault's task and wait until the fault is reverted. Raises `RevertFailed` if it is not."""
    await client.cancel(task, reason=_BLOCK_ENDED_REASON)
    with suppress(TimeoutError):  # The confirmation says what is in the way.
        await client.wait(task, timeout=_TRANSITION_TIMEOUT_SECONDS)
    confirmation = await client.confirm_reverts(task)
    if not confirmation.reverted:
        raise unconfirmed_error(f"the block of {task} has ended", confirmation)
    return await client.wait(task, timeout=_TRANSITION_TIMEOUT_SECONDS)
