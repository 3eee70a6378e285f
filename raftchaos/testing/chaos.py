"""What a test says to break what its program depends on. Everything here is called from ordinary code, and blocks."""

from __future__ import annotations

import asyncio
import inspect
import itertools
import os
import time
import warnings
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import TYPE_CHECKING, Any, Final, TypeVar

import msgspec

from raftchaos.address import parse_address
from raftchaos.client import Client
from raftchaos.errors import InjectionFailed, RaftchaosError
from raftchaos.model.described import untouchable
from raftchaos.model.problems import nearest
from raftchaos.model.proxy_faults import PROXY_FAULTS, declared
from raftchaos.model.runs import TOUCHED
from raftchaos.model.statuses import FINAL
from raftchaos.testing.shared_peer import NODE, Member

if TYPE_CHECKING:
    from raftchaos.model.api.tasks import TaskView
    from raftchaos.testing.exploring import Kind, WeakSpots

T = TypeVar("T")

_LONGEST: Final = 3600.0  # seconds: a fault of a test that hangs ends then
_PATIENCE: Final = 30.0  # seconds to inject a fault or to revert it, on a busy machine
_POLL: Final = 0.01
_OVER: Final = "its block has ended"
"""Why a task is cancelled here. With any other reason somebody else has ended it."""


class UntouchedFault(UserWarning):
    """A fault that touched nothing: the test has not shown what it seems to show."""


class _Loop(asyncio.SelectorEventLoop):
    """An event loop whose clock continues while a test has stopped Python's, as with freezegun."""

    time = staticmethod(time.monotonic)


class Chaos:
    """The peer of this test run: the fixture `raftchaos`."""

    def __init__(self, member: Member) -> None:
        self.peer = member.peer
        """Address of the peer's API, for `raftchaos.Client` and `raftchaos --peer`."""
        self._member = member
        self._made = itertools.count(1)
        """Tells proxies of one name apart: a test may make one that a fixture has made, too."""
        self._open: list[Proxy] = []

    @contextmanager
    def proxy(self, name: str, upstream: str, *, listen: str = "127.0.0.1:0", **files: str) -> Iterator[Proxy]:
        """A proxy that relays TCP to `upstream` (HOST:PORT, or https://HOST) while the block lasts.

        The program under test connects to its `address`. Port 0 stands for a free one. `files` are those of
        `Client.add_proxy`: with `certificate` and `key` it terminates TLS; with `cluster` the servers of a cluster stay
        behind it. Raises MachineUnusable if it cannot listen, and UsageError.
        """
        own = f"{name}-{self._member.number}-{next(self._made)}"
        view = self.ask(lambda client: client.add_proxy(own, listen, upstream, **files))
        proxy = Proxy(self, own, view.listen, name)
        self._open.append(proxy)
        try:
            yield proxy
        finally:
            self._open.remove(proxy)
            self.ask(lambda client: client.remove_proxy(own))

    @contextmanager
    def fault(self, type_: str, parameters: Mapping[str, Any] | None = None) -> Iterator[Fault]:
        """Any fault of docs/faults.md on this machine, with its parameters as there, active while the block lasts.

        Raises InvalidDocument for wrong parameters, Refused if this machine lacks what the fault needs, and
        InjectionFailed if it cannot be injected, or was not active until the end of the block. Warns with
        `UntouchedFault`.
        """
        fault = Fault(self, type_, f"{self._member.prefix}{type_}-{os.urandom(4).hex()}")
        document = _document(type_, parameters or {})
        try:
            self.ask(lambda client: _inject(client, document, fault.task))
        except BaseException:  # also a time-out of the test, in the middle of it: the fault may be active
            with suppress(RaftchaosError, TimeoutError):
                self.ask(lambda client: _revert(client, fault.task))
            raise
        try:
            yield fault
        finally:
            fault.end(self.ask(lambda client: _revert(client, fault.task)))
        if not (fault.touched or fault.may_be_untouched):
            why = ": does your program connect to the address of the proxy?" if type_ in PROXY_FAULTS else ""
            why = f": it {fault.unread}" if fault.unread else why
            warnings.warn(f"the fault {type_} touched nothing{why}", UntouchedFault, stacklevel=3)

    def explore(
        self,
        call: Callable[[], object],
        *,
        at_once: int = 2,
        proxies: Iterable[Proxy] | None = None,
        faults: Mapping[str, Kind] | None = None,
        known: Iterable[Iterable[str]] = (),
        recover_within_seconds: float = 10.0,
    ) -> WeakSpots:
        """The smallest sets of at most `at_once` faults under which `call` fails: it raises, or returns False.

        `proxies` get the faults; None: all that are open. `faults` are what is tried at each, by name, such as
        `{"slow": lambda proxy: proxy.latency(latency_ms=500)}`; None: `down` (status 503, or without HTTP a reset) and
        `slow` (3 s). `known` are accepted weak spots, each a list of PROXY.FAULT; they are not tried. After each set
        `call` has `recover_within_seconds` to pass again, and to use the proxies that it used before.

        Raises ExplorationFailed if it does not, fails without faults, is flaky or uses no proxy; ValueError for a wrong
        argument; and what `fault` raises. No fault is active afterwards, however it ends.
        """
        from raftchaos.testing.exploring import Explorer

        if at_once < 1:
            raise ValueError(f"found at_once={at_once}, expected at least 1")
        chosen = list(self._open if proxies is None else proxies)
        return Explorer(self, call, chosen, faults, recover_within_seconds).search(at_once, known)

    def ask(self, question: Callable[[Client], Coroutine[Any, Any, T]]) -> T:
        """Asks the peer, in a thread since the caller's may have a running event loop, and returns the answer."""

        async def asking() -> T:
            async with Client([self.peer]) as client:
                return await question(client)

        def answer() -> T:
            with asyncio.Runner(loop_factory=_Loop) as runner:
                return runner.run(asking())

        with ThreadPoolExecutor(1, "raftchaos") as pool:
            return pool.submit(answer).result()


class Proxy:
    """A proxy in front of a service. It has a method for each fault that proxies do: `latency(latency_ms=300)`.

    Their parameters are those of docs/faults.md in Python's spelling; mappings in them are written as there.
    """

    def __init__(self, chaos: Chaos, name: str, address: str, label: str) -> None:
        self.name = name
        """As the peer knows it."""
        self.label = label
        """As the test has named it."""
        self.address = address
        """Where the program under test connects to, HOST:PORT."""
        self.host, self.port = parse_address(address)
        self._chaos = chaos

    def __getattr__(self, type_: str) -> Callable[..., AbstractContextManager[Fault]]:
        if type_ not in PROXY_FAULTS:
            near = nearest(type_, PROXY_FAULTS)
            hint = f"; did you mean {near}?" if near else ""
            raise AttributeError(f"there is no fault {type_!r} for proxies{hint}", name=type_, obj=self)
        kind = declared(type_)

        def fault(**parameters: Any) -> AbstractContextManager[Fault]:
            for name in parameters.keys() - set(kind.parameters.__struct_fields__):
                near = nearest(name, kind.parameters.__struct_fields__)
                raise TypeError(f"{type_} has no parameter {name!r}" + (f"; did you mean {near}?" if near else ""))
            said = kind.parameters(**parameters)
            names = dict(zip(said.__struct_fields__, said.__struct_encode_fields__, strict=True))
            written = {names[name]: msgspec.to_builtins(value) for name, value in parameters.items()}
            return self._chaos.fault(type_, {**written, "proxy": self.name})

        fault.__name__ = type_
        fault.__doc__ = kind.summary
        fault.__signature__ = inspect.signature(kind.parameters)  # type: ignore[attr-defined]
        return fault

    def __dir__(self) -> list[str]:
        return [*super().__dir__(), *PROXY_FAULTS]


class Fault:
    """A fault that is active, or was."""

    def __init__(self, chaos: Chaos, type_: str, task: str) -> None:
        self.task = task
        """Id of its task."""
        self._type = type_
        self._chaos = chaos
        self._touched: int | None = None

    unread = ""
    """Once it has ended: which connections it could not touch, as they have TLS, say; empty if none."""
    may_be_untouched = False
    """True: there is no warning if it touches nothing."""

    @property
    def touched(self) -> int:
        """How many connections, requests, processes and so on it has touched until now."""
        if self._touched is not None:
            return self._touched
        active = self._chaos.ask(lambda client: client.active_faults())
        return sum(one.effect.get(TOUCHED, 0) for one in active if one.run.startswith(f"{self.task}/"))

    def end(self, view: TaskView) -> None:
        """Keeps what its task has come to. Raises InjectionFailed if it was not active until the end."""
        step = view.steps[0]
        self._touched = sum(effect.get(TOUCHED, 0) for effect in step.effects or ())
        self.unread = next(filter(None, map(untouchable, step.effects or ())), "")
        held = view.reason == _OVER and len(step.runs) == 1
        if not (held or step.faults[0].one_shot):
            why = _reason(view) if view.reason == _OVER else view.reason
            raise InjectionFailed(
                f"the fault {self._type} was not active until the end of its block: {why}",
                hint="what the test has seen since then was not under the fault",
            )


def _document(type_: str, parameters: Mapping[str, Any]) -> dict[str, Any]:
    step = {"name": type_, "scenario": type_, "durationSeconds": _LONGEST, "parameters": dict(parameters)}
    return {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": f"test-{type_.replace('_', '-')}"},
        "spec": {"targetNodes": {"names": [NODE]}, "steps": [step]},
    }


async def _inject(client: Client, document: Mapping[str, Any], task: str) -> None:
    """Returns once the fault is active."""
    try:
        async with asyncio.timeout(_PATIENCE):
            view = await client.submit(document, task_id=task)
            while view.status not in FINAL and not any(run.active_ms for run in view.steps[0].runs):
                await asyncio.sleep(_POLL)
                view = await client.task(task)
    except TimeoutError:
        waits = _reason(await client.task(task))
        raise InjectionFailed(f"{task} was not active within {_PATIENCE:.0f} s: {waits}") from None
    if view.status in FINAL and not any(run.active_ms for run in view.steps[0].runs):
        raise InjectionFailed(f"{task} could not be injected: {view.reason or _reason(view)}")


def _reason(view: TaskView) -> str:
    """Why its run waits, or has failed."""
    return next((run.reason for run in view.steps[0].runs if run.reason), "no reason is known")


async def _revert(client: Client, task: str) -> TaskView:
    """Returns once the fault is reverted."""
    await client.cancel(task, reason=_OVER)
    return await client.wait(task, timeout=_PATIENCE)
