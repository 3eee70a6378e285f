"""Finds the line of code that has made a call, from snapshots of the service's stacks.

While a call is held, the code that made it is waiting. Its stack is therefore in the snapshot *during* the hold, but
neither in the one *before* the request nor in the one *after* it. A wrong line costs more than none, so an ambiguity
gives None.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

import msgspec

_DISPATCHERS: Final = (
    *("starlette", "fastapi", "litestar", "uvicorn", "gunicorn", "hypercorn", "daphne", "granian", "waitress"),
    *("flask.app", "quart.app", "werkzeug.serving", "django.core.handlers", "django.views", "rest_framework.views"),
    *("django.utils.deprecation", "socketserver", "wsgiref", "tornado.web", "gevent.pywsgi", "asyncio.runners"),
    *("aiohttp.web_app", "aiohttp.web_middlewares", "aiohttp_session", "sanic", "falcon", "io.undertow"),
    *("express", "router", "koa", "koa-compose", "fastify", "hono", "next", "@nestjs/core"),
    *("org.apache.catalina", "org.eclipse.jetty.servlet", "org.springframework.web.servlet", "com.sun.net.httpserver"),
)
"""The modules that pass a request to a handler. Code that calls one, such as a middleware, does not make the call."""
_GENERIC_VIEWS: Final = ("django.views.generic.detail", "django.views.generic.list", "django.views.generic.edit")
"""The parts of a dispatcher that also work for a handler, as when it calls `super().get_object()`."""
_DISPATCHER_PACKAGES: Final = frozenset(module.partition(".")[0] for module in _DISPATCHERS)
_COORDINATORS: Final = (
    *("asyncio.tasks", "asyncio.locks", "asyncio.queues", "asyncio.taskgroups", "asyncio.threads", "anyio", "asgiref"),
    *("threading", "concurrent", "queue", "gevent.hub", "java.lang", "java.util.concurrent", "jdk.internal.misc"),
)
"""The modules in which code waits for a timer, or for other code of its process."""
_AWAIT_DELAY_SECONDS: Final = 0.02
"""How long after sending a call its callers may still create the promises with which they await it."""


class Origin(StrEnum):
    """Whose code a frame belongs to."""

    PROJECT = "project"
    LIBRARY = "library"
    """An installed package, which may be the application itself."""
    RUNTIME = "runtime"


class Frame(msgspec.Struct, frozen=True):
    """A position in the service's code."""

    file: str
    line: int
    function: str = ""
    module: str = ""
    """The Python module, the npm package or the Java class."""
    origin: Origin = Origin.PROJECT
    forwards: bool = False
    """Whether it is calling a function that it was given, as frameworks and wrappers do. Only Python reports this."""


class Stack(msgspec.Struct, frozen=True, rename="camel"):
    """The frames of a waiting thread or task, or those that have created a pending promise. The innermost is first."""

    frames: tuple[Frame, ...]
    created_at: float | None = None
    """For a promise, the Unix time of its creation."""
    is_task: bool = False


@dataclass(frozen=True)
class Snapshots:
    """The stacks of all processes around one held call. Promises are in the order of their creation."""

    before: Sequence[Stack]
    during: Sequence[Stack]
    after: Sequence[Stack]
    called_at: float
    """The Unix time at which the call reached the proxy."""


@dataclass(frozen=True)
class Caller:
    """The code that has made a call."""

    frames: tuple[Frame, ...]
    """The frames of the user's own code, the innermost first. There is at least one."""
    callees: tuple[Frame, ...]
    """The frames of other code that the innermost one has called, in the same order."""
    stack: Stack


def waiting_stacks(snapshots: Snapshots) -> list[Stack]:
    """Return the stacks that were there only while the call was held."""
    surplus = Counter(snapshots.during) - (Counter(snapshots.before) | Counter(snapshots.after))
    latest = snapshots.called_at + _AWAIT_DELAY_SECONDS
    return [stack for stack in snapshots.during if stack in surplus and (stack.created_at or 0.0) <= latest]


def common_stacks(first: Sequence[Stack], second: Sequence[Stack]) -> list[Stack]:
    """Return the stacks that were waiting in both of two holds. Background work rarely coincides with both."""
    known_frames = {stack.frames for stack in first}
    return [stack for stack in second if stack.frames in known_frames]


def find_caller(stacks: Sequence[Stack], command_words: Collection[str]) -> Caller | None:
    """Return the user's code that is waiting for the held call, or None if that is uncertain.

    Args:
        command_words: The words of the service's command. If no file of the project has made the call, a package that
            they name counts as the user's code, and after that the package that handles the request.
    """
    stacks = list(map(_without_wrappers, stacks))
    named_packages = set(command_words) - _DISPATCHER_PACKAGES
    is_promises = any(stack.created_at is not None for stack in stacks)
    for own_packages in ((), named_packages, set().union(*map(handling_packages, stacks))):
        callers = [caller for stack in stacks if (caller := _caller_in(stack, own_packages))]
        if any(map(_may_make_call, callers)):
            return _innermost_await(callers) if is_promises else _only_caller(callers)
    return None


def handling_packages(stack: Stack) -> set[str]:
    """Return the installed packages that act as the application in the stack of a request.

    Control is inverted on the way to an application: servers, frameworks and middleware call functions that they were
    given. The application is called in that way, but itself calls code of its own choice, which is then a library.
    The innermost package is taken to be the client.
    """
    if stack.created_at is not None:  # The stack of a promise does not say who forwards.
        return set()
    frames = [
        frame for frame in reversed(stack.frames) if frame.origin is not Origin.RUNTIME or _is_in(frame, _DISPATCHERS)
    ]
    runs = [list(run) for _, run in itertools.groupby(frames, _package_of)]
    dispatching = [index for index, run in enumerate(runs) if any(_is_in(frame, _DISPATCHERS) for frame in run)]
    packages = set()
    for index in range(dispatching[0] + 1, len(runs) - 1) if dispatching else ():
        caller = runs[index - 1][-1]
        last = runs[index][-1]
        is_framework = last.forwards or _package_of(last) in _DISPATCHER_PACKAGES or _is_in(last, _COORDINATORS)
        if (caller.forwards or _is_in(caller, _DISPATCHERS)) and not is_framework:
            packages.add(_package_of(last))
            if index > dispatching[-1]:
                break
    return packages


def _package_of(frame: Frame) -> str:
    return frame.module.partition(".")[0]


def _without_wrappers(stack: Stack) -> Stack:
    """Leave out the code that a library calls only to have the call passed back to it, such as a query wrapper."""
    frames = stack.frames
    wrappers: set[int] = set()
    for start, callee in enumerate(frames[:-1], start=1):
        if callee.origin is not Origin.LIBRARY or not frames[start].forwards:
            continue
        end = next(
            (index for index in range(start, len(frames)) if _package_of(frames[index]) == _package_of(callee)), None
        )
        if end is None or _is_in(frames[end], _DISPATCHERS):
            continue
        # A wrapper that has helpers of its own is known by returning to the very module that has called it.
        between = [frame for frame in frames[start:end] if frame.origin is not Origin.RUNTIME]
        if frames[end].module == callee.module or all(frame.forwards for frame in between):
            wrappers.update(range(start, end))
    return msgspec.structs.replace(
        stack, frames=tuple(frame for index, frame in enumerate(frames) if index not in wrappers)
    )


def library_modules(stacks: Sequence[Stack], caller: Caller | None) -> tuple[str, ...]:
    """Return the modules through which the call was made, the outermost first."""
    frames = [] if caller is None else list(reversed(caller.callees))
    # A query builder starts its work only after the `await`, in promises that have no frame of its caller.
    promises = [stack for stack in stacks if stack.created_at is not None]
    frames += [frame for stack in promises for frame in reversed(stack.frames) if frame.origin is Origin.LIBRARY]
    return tuple(dict.fromkeys(frame.module for frame in frames if not _is_in(frame, _DISPATCHERS + _COORDINATORS)))


def language_of(stacks: Sequence[Stack]) -> str:
    """Return the language of the waiting code, or an empty string without any. Java stands for all JVM languages."""
    if not stacks:
        return ""
    if any(stack.created_at is not None for stack in stacks):
        return "JavaScript"
    return "Python" if any(frame.file.endswith(".py") for stack in stacks for frame in stack.frames) else "Java"


def _is_in(frame: Frame, modules: Iterable[str]) -> bool:
    prefixes = tuple(prefix for module in modules for prefix in (f"{module}.", f"@{module}/"))
    return frame.origin is not Origin.PROJECT and f"{frame.module}.".startswith(prefixes)


def _caller_in(stack: Stack, own_packages: Collection[str]) -> Caller | None:
    own_frames = tuple(
        frame
        for frame in stack.frames
        if frame.origin is Origin.PROJECT
        or (frame.origin is Origin.LIBRARY and _is_in(frame, own_packages) and not _is_in(frame, _DISPATCHERS))
    )
    return Caller(own_frames, stack.frames[: stack.frames.index(own_frames[0])], stack) if own_frames else None


def _may_make_call(caller: Caller) -> bool:
    if any(_is_in(frame, _DISPATCHERS) and not _is_in(frame, _GENERIC_VIEWS) for frame in caller.callees):
        return False
    # A driver that is written in C has no frames.
    return not caller.callees or not all(_is_in(frame, _COORDINATORS) for frame in caller.callees)


def _line_of(frame: Frame) -> tuple[str, int]:
    return frame.file, frame.line


def _only_caller(callers: Sequence[Caller]) -> Caller | None:
    candidates = list(filter(_may_make_call, callers))
    # A task that awaits a bare future, as from `run_in_executor`, waits for the other candidate.
    candidates = [caller for caller in candidates if caller.callees or not caller.stack.is_task] or candidates
    return candidates[0] if len({_line_of(caller.frames[0]) for caller in candidates}) == 1 else None


def _innermost_await(callers: Sequence[Caller]) -> Caller | None:
    """Return the `await` at which a request has stopped.

    A function awaits the result of another one only after that has reached its own `await`. So the newest promise
    belongs to the outermost waiting line, and earlier ones that were created within that line lead inward. If they lead
    to several functions, as with `Promise.race`, that line is all that is certain.
    """
    innermost = callers[-1]
    for earlier in reversed(callers[:-1]):
        line = _line_of(innermost.frames[0])
        called_functions = {_function_called_at(line, caller) for caller in callers} - {None}
        if _function_called_at(line, earlier) and (len(called_functions) == 1 or _line_of(earlier.frames[0]) == line):
            innermost = earlier
    return innermost if _may_make_call(innermost) else None


def _function_called_at(line: tuple[str, int], caller: Caller) -> tuple[str, str] | None:
    for inner, outer in itertools.pairwise(caller.stack.frames):
        if _line_of(outer) == line != _line_of(inner):
            # A library counts as one function: one that passes on another's promise is missing from later stacks.
            return (inner.file, inner.function) if inner in caller.frames else (inner.module, "")
    return None
