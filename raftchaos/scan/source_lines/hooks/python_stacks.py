"""Reports the stacks of a Python process's threads, asyncio tasks and greenlets. It is copied to `sitecustomize.py`.

It reports only positions in the code, and never a value. Until a snapshot is requested, it imports none of the
modules that gevent patches, and keeps no file open that a daemon could close.
"""

from __future__ import annotations  # noqa: TID251 - this file also runs in Python 3.11

import _functools  # type: ignore[import-not-found]
import _signal  # type: ignore[import-not-found]
import _thread
import gc
import importlib
import itertools
import os
import sys
import time
import types
import warnings

TYPE_CHECKING = False  # Importing `typing` would slow down the start of every Python process.
if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from typing import Any

_FOLDER = os.path.dirname(os.path.abspath(__file__))
_EXCHANGE_FOLDER = os.path.join(_FOLDER, "private")
_IDLE_POLL_SECONDS = 0.1
_ACTIVE_POLL_SECONDS = 0.005
_NATIVE_DRIVERS = ("psycopg2",)
"""The modules whose calls have no frames."""
_CO_OPTIMIZED = 1
"""The flag of a function's code. Importing it from `inspect` would be slow."""
_MAX_LINKS = 8
"""The number of futures and tasks that are followed from a task to the one that awaits it."""
_MAX_BINDINGS = 4
"""The number of partial applications and bound methods that are followed to a function."""
# gevent replaces these later, but the snapshots need a real thread.
_sleep = time.sleep
_start_thread = _thread.start_new_thread
_thread_id = _thread.get_ident


def _calling_frames(frame: Any) -> Iterator[Any]:
    while frame is not None:
        yield frame
        frame = frame.f_back


def _awaiting_frames(awaitable: Any) -> list[Any]:
    """Return the frames of a suspended coroutine and of all that it awaits, the innermost first."""
    frames = []
    while awaitable is not None:
        kind = type(awaitable).__name__
        if kind in ("coroutine_wrapper", "async_generator_asend", "async_generator_athrow"):
            awaitable = next(iter(gc.get_referents(awaitable)), None)  # These have no attribute for what they wrap.
            continue
        prefix = {"coroutine": "cr", "async_generator": "ag", "generator": "gi"}.get(kind)
        if prefix is None or getattr(awaitable, "cr_running", False):  # A running one is on its thread's stack.
            break
        frames.append(getattr(awaitable, f"{prefix}_frame", None))
        awaitable = getattr(awaitable, "gi_yieldfrom" if prefix == "gi" else f"{prefix}_await", None)
    return [frame for frame in reversed(frames) if frame is not None]


def _awaiting_task(future: Any, asyncio: Any, remaining_links: int = 3) -> Any:
    """Return the task that a future's callbacks will wake, as after `gather` or `wait_for`, or in a task group."""
    for callback, _ in list(future._callbacks or ()) if remaining_links else ():
        owner = getattr(callback, "__self__", None)
        closure = gc.get_referents(*(getattr(callback, "__closure__", None) or ()))
        for other in (getattr(owner, "_parent_task", owner), *getattr(callback, "args", ()), *closure):
            if other is not future and issubclass(type(other), asyncio.Future):
                task = other if isinstance(other, asyncio.Task) else _awaiting_task(other, asyncio, remaining_links - 1)
                if task is not None:
                    return task
    return None


def _task_stacks(asyncio: Any) -> Iterator[list[Any]]:
    """Yield the frames of each task, continued by those of the tasks that await it."""
    registry = getattr(asyncio.tasks, "_all_tasks", getattr(asyncio.tasks, "_scheduled_tasks", None))
    # Python 3.14 has no registry for all loops.
    tasks = list(registry) if registry is not None and sys.version_info < (3, 14) else _tasks(asyncio.Task)
    waiters = {task: _awaiting_task(task, asyncio) for task in tasks if not task.done()}
    for innermost in waiters.keys() - set(waiters.values()):
        chain = [innermost]
        while waiters.get(chain[-1]) is not None and len(chain) < _MAX_LINKS:
            chain.append(waiters[chain[-1]])
        yield [frame for task in chain for frame in _awaiting_frames(task.get_coro())]


def _tasks(task_class: type) -> list[Any]:
    """Return all tasks. Each refers to its class, and that search is five times as fast as `_instances`."""
    classes = [task_class]
    for each in classes:
        classes.extend(each.__subclasses__())
    return [candidate for candidate in gc.get_referrers(*classes) if issubclass(type(candidate), task_class)]


def _instances(cls: type) -> list[Any]:
    """Return the instances of a class.

    A thread that is building a tuple gets a SystemError if the list of all objects refers to that tuple. So the three
    steps are lazy iterators, which one call consumes without running any bytecode, and so without a switch of threads.
    """
    objects: list[Any] = []
    fill = map(objects.extend, itertools.starmap(gc.get_objects, [()]))
    # `isinstance` would read `__class__`, which makes a lazy object of Django run its code.
    select = itertools.compress(objects, map(cls.__subclasscheck__, map(type, objects)))
    clear = itertools.starmap(objects.clear, [()])
    return list(itertools.chain(fill, select, clear))[1:-1]  # The first and the last step each yield None.


def _stacks() -> list[dict[str, Any]]:
    innermost_frames = [frame for thread, frame in sys._current_frames().items() if thread != _thread_id()]
    if "gevent.hub" in sys.modules or "eventlet" in sys.modules:
        innermost_frames += [greenlet.gr_frame for greenlet in _instances(sys.modules["greenlet"].greenlet)]
    threads = [{"frames": _describe_stack(_calling_frames(frame))} for frame in innermost_frames]
    tasks = _task_stacks(sys.modules["asyncio"]) if "asyncio" in sys.modules else ()
    stacks: list[dict[str, Any]] = [
        *threads,
        *({"frames": _describe_stack(frames), "isTask": True} for frames in tasks),
    ]
    packages = _named_packages()
    return [{**stack, "namedPackages": packages} for stack in stacks]


def _named_packages() -> list[str]:
    """Return the loaded packages that the command of this process names. The scan may only know a script around it."""
    names = [os.path.basename(str(argument)) for argument in getattr(sys, "argv", ())]
    names += [name.partition("_")[0] for name in names[:1]]  # The package `shop` may install `shop_server`.
    # This is the package that `python -m` has named.
    names.append(getattr(sys.modules.get("__main__"), "__package__", None) or "")
    words = {name.replace(":", ".").partition(".")[0] for name in names}
    return sorted(word for word in words if word in sys.modules)


def _describe_stack(frames: Iterable[Any]) -> list[dict[str, Any]]:
    descriptions = []
    callee = None
    for frame in frames:
        description = _describe(frame)
        if description["origin"] != "runtime":
            description["forwards"] = callee is not None and _was_given(frame, callee.f_code)
            callee = frame
        descriptions.append(description)
    return descriptions


def _was_given(frame: Any, code: Any) -> bool:
    """Return whether a frame has the function with this code in a variable, or in an attribute of `self`."""
    if not frame.f_code.co_flags & _CO_OPTIMIZED:  # The variables of a module are what it has imported or defined.
        return False
    variables = dict(frame.f_locals)
    if code.co_name in frame.f_code.co_names and code.co_name in frame.f_code.co_varnames[frame.f_code.co_argcount :]:
        variables.pop(code.co_name, None)  # The function has imported it.
    owner = variables.pop("self", None)
    values = list(variables.values())
    # Unlike `getattr`, this runs no code of the service. The attributes are either in a dictionary or in the object.
    for referent in gc.get_referents(owner):
        values += list(referent.values()) if type(referent) is dict else [referent]
    return any(_code_of(value) is code for value in values)


def _code_of(value: Any) -> Any:
    """Return the code that a call of a value runs, or None."""
    for _ in range(_MAX_BINDINGS):
        kind = type(value)
        if kind is types.FunctionType:
            return value.__code__
        if kind is types.MethodType:
            value = value.__func__
        elif kind is _functools.partial:
            value = value.func
        else:
            value = next((vars(base)["__call__"] for base in kind.__mro__ if "__call__" in vars(base)), None)
    return None


def _is_wait_callback(frame: Any) -> bool:
    """Return whether psycopg2 waits in this frame. The user may have written it, but it is the same for all queries."""
    get_callback = getattr(sys.modules.get("psycopg2.extensions"), "get_wait_callback", None)
    return get_callback is not None and getattr(get_callback(), "__code__", None) is frame.f_code


def _describe(frame: Any) -> dict[str, Any]:
    file = frame.f_code.co_filename
    module = str(frame.f_globals.get("__name__"))
    if _is_wait_callback(frame):
        module = "psycopg2"
        origin = "library"
    elif (
        "/site-packages/" in file
        or "/dist-packages/" in file
        or os.path.dirname(file) == os.path.join(sys.prefix, "bin")
    ):
        origin = "library"
    elif file.startswith(("<", os.path.dirname(warnings.__file__) + os.sep)):
        origin = "runtime"
    else:
        origin = "project"
        file = os.path.abspath(file)
    return {
        "file": file,
        "line": frame.f_lineno or 0,
        "function": frame.f_code.co_name,
        "module": module,
        "origin": origin,
    }


def _write(name: str, text: str) -> None:
    path = os.path.join(_EXCHANGE_FOLDER, name)
    with open(f"{path}.new", "w", encoding="utf-8") as file:
        file.write(text)
    os.replace(f"{path}.new", path)


def _reply(number: int) -> None:
    import json

    reply: dict[str, Any] = {"number": number, "drivers": [name for name in _NATIVE_DRIVERS if name in sys.modules]}
    try:
        reply["stacks"] = _stacks()
    except Exception as error:  # noqa: BLE001 - The service changes its tasks meanwhile, and must not be disturbed.
        reply["error"] = type(error).__name__
    _write(f"{os.getpid()}.json", json.dumps(reply))


def _remove_replies_of_ended_processes() -> None:
    """Delete the replies of processes that have ended, so that the scan does not wait for them.

    The scan cannot see the processes in a container, where RQ forks one for each job.
    """
    import contextlib

    for name in os.listdir(_EXCHANGE_FOLDER) if os.path.exists(f"/proc/{os.getpid()}") else ():
        if name.endswith(".json") and not os.path.exists(f"/proc/{name.partition('.')[0]}"):
            with contextlib.suppress(FileNotFoundError):
                os.unlink(os.path.join(_EXCHANGE_FOLDER, name))


def _serve() -> None:
    answered = 0
    try:
        while True:
            number = int(os.readlink(os.path.join(_EXCHANGE_FOLDER, "request")))
            if number and not answered:  # A large process takes a while, and the scan waits only for those it knows.
                _write(f"{os.getpid()}.json", '{"number": 0}')
            if number and number != answered:
                _reply(number)
            if number:
                _remove_replies_of_ended_processes()
            answered = number
            _sleep(_ACTIVE_POLL_SECONDS if number else _IDLE_POLL_SECONDS)
    except Exception:  # noqa: BLE001 - The scan has ended, or the process has changed its user or its modules.
        return


def _start() -> None:
    # The new thread inherits the mask. A signal that it received would not interrupt the main thread.
    mask = _signal.pthread_sigmask(_signal.SIG_BLOCK, _signal.valid_signals())
    try:
        _start_thread(_serve, ())
    except RuntimeError:  # The process may start no further thread. It then runs without locations.
        return
    finally:
        _signal.pthread_sigmask(_signal.SIG_SETMASK, mask)


def _is_main_interpreter() -> bool:
    """Return whether this is not a subinterpreter. Python 3.11 aborts if one of those ends with a further thread."""
    try:
        _signal.set_wakeup_fd(_signal.set_wakeup_fd(-1))
    except ValueError:  # Only the main interpreter handles signals.
        return False
    return True


def _load_hidden_sitecustomize() -> None:
    """Import the `sitecustomize` that Python would have found without this one."""
    sys.path[:] = [entry for entry in sys.path if entry != _FOLDER]
    this_module = sys.modules.pop(__name__)
    try:
        importlib.import_module(__name__)
    except ModuleNotFoundError as error:
        if error.name != __name__:
            raise
    finally:
        sys.modules.setdefault(__name__, this_module)


if __name__ == "sitecustomize":
    if _is_main_interpreter():
        # The idle thread holds no lock, so it cannot cause the deadlock of which Python 3.12 warns.
        warnings.filterwarnings("ignore", "This process .* is multi-threaded", DeprecationWarning)
        os.register_at_fork(after_in_child=_start)
        _start()
    _load_hidden_sitecustomize()
