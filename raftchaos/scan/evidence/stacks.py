"""Finds the line of code that has made a call, from snapshots of the service's stacks.

While a call is held, the code that made it is waiting. Its stack is therefore in the snapshot *during* the hold, but
neither in the one *before* the request nor in the one *after* it. A wrong line costs more than none, so an ambiguity
gives None.
"""

import functools
import itertools
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

import msgspec

_JOB_RUNNERS: Final = (
    *("celery.worker", "celery.app.trace", "celery.app.task.__call__", "rq.worker", "rq.job._execute"),
    *("dramatiq.worker", "dramatiq.actor.__call__"),
)
"""The modules and functions that pass a job to its handler. The rest of such a package also enqueues jobs."""
_JOB_QUEUES: Final = frozenset(module.partition(".")[0] for module in _JOB_RUNNERS)
_DISPATCHERS: Final = (
    *_JOB_RUNNERS,
    *("starlette", "fastapi", "litestar", "uvicorn", "gunicorn", "hypercorn", "daphne", "granian", "waitress"),
    *("flask.app", "quart.app", "werkzeug.serving", "django.core.handlers", "django.views", "rest_framework.views"),
    *("django.utils.deprecation", "socketserver", "wsgiref", "tornado.web", "gevent.pywsgi", "asyncio.runners"),
    *("aiohttp.web_app", "aiohttp.web_middlewares", "aiohttp_session", "sanic", "falcon", "io.undertow"),
    *("express", "router", "koa", "koa-compose", "fastify", "hono", "next", "@nestjs/core"),
    *("org.apache.catalina", "org.eclipse.jetty.servlet", "org.springframework.web.servlet", "com.sun.net.httpserver"),
)
"""The modules that pass work to a handler. Code that calls one, such as a middleware, does not make the call."""
_GENERIC_VIEWS: Final = ("django.views.generic.detail", "django.views.generic.list", "django.views.generic.edit")
"""The parts of a dispatcher that also work for a handler, as when it calls `super().get_object()`."""
_DISPATCHER_PACKAGES: Final = frozenset(module.partition(".")[0] for module in _DISPATCHERS)
_COORDINATORS: Final = (
    *("asyncio.tasks", "asyncio.locks", "asyncio.queues", "asyncio.taskgroups", "asyncio.threads", "anyio", "asgiref"),
    *("threading", "concurrent", "queue", "gevent.hub", "java.lang", "java.util.concurrent", "jdk.internal.misc"),
)
"""The modules in which code waits for a timer, or for other code of its process."""
_RUNTIME_CLIENTS: Final = ("smtplib", "urllib.request")
"""The clients in Python's standard library, which an application may call without any other package."""
_AWAIT_DELAY_SECONDS: Final = 0.02
"""How long after sending a call its callers may still create the promises with which they await it."""


class Origin(StrEnum):
    """Whose code a frame belongs to."""

    PROJECT = "project"
    LIBRARY = "library"
    """An installed package, which may be the application itself."""
    RUNTIME = "runtime"
    GENERATED = "generated"
    """Minified code outside of any package, such as the runtime that an ORM has copied into the project."""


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

    @property
    def package(self) -> str:
        """The top-level package of its module."""
        return self.module.partition(".")[0]


class Stack(msgspec.Struct, frozen=True, rename="camel"):
    """The frames of a waiting thread or task, or those that have created a pending promise. The innermost is first."""

    frames: tuple[Frame, ...]
    created_at: float | None = None
    """For a promise, the Unix time of its creation."""
    is_task: bool = False
    is_background: bool = False
    """Whether it is a promise that no request has led to, such as that of a job or a timer."""
    main_package: str | None = None
    """For a promise, the npm package that contains the main module of its process."""
    named_packages: tuple[str, ...] = ()
    """In Python, the loaded packages that the command of its process names."""


@dataclass(frozen=True)
class Snapshots:
    """The stacks of all processes around one held call. Promises are in the order of their creation."""

    before: Sequence[Stack]
    during: Sequence[Stack]
    after: Sequence[Stack]
    called_at: float
    """The Unix time at which the call reached the proxy."""
    has_responded: bool = False
    """Whether the request had ended during the hold, so that the call is later work, such as that of a worker."""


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
    stacks = [stack for stack in snapshots.during if stack in surplus and (stack.created_at or 0.0) <= latest]
    # A timer always has a pending promise, but each time another one.
    periodic = {stack.frames for stack in (*snapshots.before, *snapshots.after)}
    return [
        stack
        for stack in stacks
        if not stack.is_background or (snapshots.has_responded and stack.frames not in periodic)
    ]


def common_stacks(first: Sequence[Stack], second: Sequence[Stack]) -> list[Stack]:
    """Return the stacks that were waiting in both of two holds. Background work rarely coincides with both."""
    known_frames = {stack.frames for stack in first}
    return [stack for stack in second if stack.frames in known_frames]


def find_caller(
    stacks: Sequence[Stack], command_words: Collection[str], known_handlers: Collection[str] = ()
) -> Caller | None:
    """Return the user's code that is waiting for the held call, or None if that is uncertain.

    Args:
        command_words: The words of the service's command, which may name the package of an installed application.
        known_handlers: The `handling_packages` of other calls, for stacks that do not show theirs.
    """
    for callers in _callers_by_preference(stacks, command_words, known_handlers):
        if any(map(_may_make_call, callers)):
            is_promises = all(caller.stack.created_at is not None for caller in callers)
            return _innermost_await(callers) if is_promises else _only_caller(callers)
    return None


def caller_at(stack: Stack, frames: Sequence[Frame]) -> Caller | None:
    """Return the caller that consists of some frames of a stack, or None if these do not make the call."""
    if not frames:
        return None
    caller = Caller(tuple(frames), stack.frames[: stack.frames.index(frames[0])], stack)
    return caller if _may_make_call(caller) else None


def candidate_files(stacks: Sequence[Stack], command_words: Collection[str]) -> set[str]:
    """Return the files that `find_caller` may name for any of these stacks."""
    callers = itertools.chain.from_iterable(_callers_by_preference(stacks, command_words))
    return {frame.file for caller in callers for frame in caller.frames}


def _callers_by_preference(
    stacks: Sequence[Stack], command_words: Collection[str], known_handlers: Collection[str] = ()
) -> Iterator[list[Caller]]:
    """Yield the callers in the project, and then those in the installed packages that may be the application.

    In Node.js, that is the package of the main module, and after it the other packages of its scope. Elsewhere it is a
    package that the service's or the process's command names, and then the one that handles the request or the job.
    """
    handlers = handling_packages(stacks) or set(known_handlers)
    stacks = list(map(_without_wrappers, stacks))

    def no_packages(stack: Stack) -> set[str]:
        return set()

    def started_packages(stack: Stack) -> set[str]:
        names = [*command_words, *stack.named_packages] if stack.created_at is None else [stack.main_package]
        return set(filter(None, names)) - _DISPATCHER_PACKAGES

    def related_packages(stack: Stack) -> set[str]:
        if stack.created_at is None:
            return handlers
        return {name.removeprefix("@").partition("/")[0] for name in started_packages(stack)} - _DISPATCHER_PACKAGES

    for own_packages in (no_packages, started_packages, related_packages):
        for is_background in (False, True):
            group = (stack for stack in stacks if stack.is_background is is_background)
            yield [caller for stack in group if (caller := _caller_in(stack, own_packages(stack)))]


def handling_packages(stacks: Iterable[Stack]) -> set[str]:
    """Return the installed packages that act as the application in any of some stacks."""
    return set().union(*(_handling_packages(_without_wrappers(stack)) for stack in stacks))


def _handling_packages(stack: Stack) -> set[str]:
    """Return the installed packages that act as the application in the stack of a request or a job.

    Control is inverted on the way to an application: servers, frameworks and middleware call functions that they were
    given. The application is called in that way, but itself calls code of its own choice, which is then a library.
    The innermost package is taken to be the client.
    """
    if stack.created_at is not None:  # The stack of a promise lacks `Frame.forwards`, which only Python reports.
        return set()
    known_modules = _DISPATCHERS + _RUNTIME_CLIENTS
    frames = [
        frame for frame in reversed(stack.frames) if frame.origin is not Origin.RUNTIME or _is_in(frame, known_modules)
    ]
    runs = [list(run) for _, run in itertools.groupby(frames, lambda frame: frame.package)]
    dispatching = [index for index, run in enumerate(runs) if any(_is_in(frame, _DISPATCHERS) for frame in run)]
    packages = set()
    for index in range(dispatching[0] + 1, len(runs) - 1) if dispatching else ():
        caller = runs[index - 1][-1]
        last = runs[index][-1]
        # A function that enqueues a job, such as `task.delay`, is no handler, even if it was given.
        forwards = last.forwards and (runs[index + 1][0].package not in _JOB_QUEUES or index + 1 in dispatching)
        is_framework = forwards or last.package in _DISPATCHER_PACKAGES or _is_in(last, _COORDINATORS)
        if (caller.forwards or _is_in(caller, _DISPATCHERS)) and not is_framework:
            packages.add(last.package)
            if index > dispatching[-1]:
                break
    return packages


def _without_wrappers(stack: Stack) -> Stack:
    """Leave out the code that a library calls only to have the call passed back to it, such as a query wrapper."""
    frames = stack.frames
    wrappers: set[int] = set()
    for start, callee in enumerate(frames[:-1], start=1):
        if callee.origin is not Origin.LIBRARY or not frames[start].forwards:
            continue
        end = next((index for index in range(start, len(frames)) if frames[index].package == callee.package), None)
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
    clients = (frame for frame in frames if not _is_in(frame, _DISPATCHERS + _COORDINATORS))
    return tuple(dict.fromkeys(frame.module for frame in clients if frame.origin is not Origin.GENERATED))


def language_of(stacks: Sequence[Stack]) -> str:
    """Return the language of the waiting code, or an empty string without any. Java stands for all JVM languages."""
    if not stacks:
        return ""
    if any(stack.created_at is not None for stack in stacks):
        return "JavaScript"
    return "Python" if any(frame.file.endswith(".py") for stack in stacks for frame in stack.frames) else "Java"


def _is_in(frame: Frame, modules: Iterable[str]) -> bool:
    if frame.origin is Origin.PROJECT:
        return False
    return f"{frame.module}.{frame.function}.".startswith(_prefixes_of(tuple(modules)))


@functools.lru_cache(maxsize=256)
def _prefixes_of(modules: tuple[str, ...]) -> tuple[str, ...]:
    """Return the name prefixes of what lies within some modules.

    The result is cached, because a snapshot of Node.js needs it for tens of thousands of frames.
    """
    return tuple(prefix for module in modules for prefix in (f"{module}.", f"@{module}/"))


def _caller_in(stack: Stack, own_packages: Collection[str]) -> Caller | None:
    own_frames = tuple(
        frame
        for frame in stack.frames
        if frame.origin is Origin.PROJECT or (_is_in(frame, own_packages) and _may_be_application(frame))
    )
    return Caller(own_frames, stack.frames[: stack.frames.index(own_frames[0])], stack) if own_frames else None


def _may_be_application(frame: Frame) -> bool:
    is_vendored = not {"vendor", "_vendor"}.isdisjoint(frame.module.split(".")[1:2])
    return frame.origin is Origin.LIBRARY and not is_vendored and not _is_in(frame, _DISPATCHERS)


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

    A finished call may have left a promise at the same line, as for a timer of its pool. Its callers wait no longer.
    """
    innermost = callers[-1]
    outermost_functions = {(caller.frames[-1].file, caller.frames[-1].function) for caller in callers}
    if innermost.stack.is_background and len(outermost_functions) > 1:  # Several jobs or timers are waiting.
        return None
    waiting_lines = {_line_of(caller.frames[0]) for caller in callers}

    def waiting_count(caller: Caller) -> int:
        return len(waiting_lines.intersection(map(_line_of, caller.frames)))

    for earlier in reversed(callers[:-1]):
        line = _line_of(innermost.frames[0])
        if _line_of(earlier.frames[0]) == line:
            leads_inward = waiting_count(earlier) >= waiting_count(innermost)
        else:
            leads_inward = len({_function_called_at(line, caller) for caller in callers} - {None}) == 1
        if leads_inward and _function_called_at(line, earlier):
            innermost = earlier
    return innermost if _may_make_call(innermost) else None


def _function_called_at(line: tuple[str, int], caller: Caller) -> tuple[str, str] | None:
    for inner, outer in itertools.pairwise(caller.stack.frames):
        if _line_of(outer) == line != _line_of(inner):
            # A library counts as one function: one that passes on another's promise is missing from later stacks.
            return (inner.file, inner.function) if inner in caller.frames else (inner.module, "")
    return None
