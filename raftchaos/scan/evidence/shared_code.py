"""Tells an application's logic from the helpers through which it makes its calls, such as an ORM's wrapper.

No name decides this, but a comparison of the calls of one request. If one line makes different calls for different
callers, those callers have chosen the call, and the line says nothing about it. Its function is then a *helper*.
Without the helpers, the next lines are compared in the same way.

Different requests may share logic whose one line makes several calls. So between them, a line counts as a helper's only
if it reaches no table in both. What is a helper for one request is a helper in all.
"""

import itertools
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from raftchaos.scan.evidence.stacks import Caller, Frame, Origin, Stack, caller_at, find_caller, handling_packages


class TracedCall(NamedTuple):
    """A call that has been held, and the stacks that have waited meanwhile."""

    subject: str
    """The call's name or, for a COMMIT, that of the call before it. Calls with different subjects are different."""
    stacks: Sequence[Stack]
    table: str | None = None
    """The table that it reads or writes, if its name has one."""


class _Function(NamedTuple):
    file: str
    name_or_line: str | int
    """The name of the function or, for an anonymous one, the number of the line that was seen."""


class _CallPath(NamedTuple):
    subject: str
    frames: tuple[Frame, ...]
    """The frames of the user's own code, the innermost first."""
    table: str | None


@dataclass(frozen=True)
class SharedCode:
    """The knowledge about a service's code that no single stack gives."""

    helper_functions: frozenset[_Function] = frozenset()
    helper_packages: frozenset[str] = frozenset()
    """The installed packages that merely serve the other packages of the application."""
    application_packages: frozenset[str] = frozenset()
    """The installed packages that have handled any request. A framework's generic view hides that in some stacks."""
    paths_by_request: frozenset[frozenset[_CallPath]] = frozenset()

    def __or__(self, other: SharedCode) -> SharedCode:
        paths_by_request = self.paths_by_request | other.paths_by_request
        return SharedCode(
            helper_functions=self.helper_functions | other.helper_functions | _helper_functions(paths_by_request),
            helper_packages=self.helper_packages | other.helper_packages,
            application_packages=self.application_packages | other.application_packages,
            paths_by_request=paths_by_request,
        )

    def without_helpers(self, caller: Caller) -> Caller | None:
        """Return the logic that has led to a call, or None if a framework has called the helpers by itself."""
        frames = _outside_of(caller.frames, self.helper_functions)
        return caller_at(caller.stack, [frame for frame in frames if _package_of(frame) not in self.helper_packages])


def find_shared_code(calls: Sequence[TracedCall], command_words: Collection[str]) -> SharedCode:
    """Compare the calls of one request."""
    application_packages = handling_packages(stack for call in calls for stack in call.stacks)
    paths = set()
    for call in calls:
        if (caller := find_caller(call.stacks, command_words, application_packages)) is not None:
            paths.add(_CallPath(call.subject, caller.frames, call.table))
    functions = _helper_functions([paths])
    return SharedCode(
        helper_functions=functions,
        helper_packages=_helper_packages(paths, functions),
        application_packages=frozenset(application_packages),
        paths_by_request=frozenset({frozenset(paths)}),
    )


def _helper_functions(paths_by_request: Collection[Collection[_CallPath]]) -> frozenset[_Function]:
    helpers: set[_Function] = set()
    while True:
        requests = [_without(paths, helpers) for paths in paths_by_request]
        pairs = [pair for paths in requests for pair in itertools.combinations(paths, 2)]
        for first_request, second_request in itertools.combinations(requests, 2):
            pairs += _pairs_without_common_table(first_request, second_request)
        new_helpers = {_function_of(first.frames[0]) for first, second in pairs if _end_in_helper(first, second)}
        if not new_helpers:
            return frozenset(helpers)
        helpers |= new_helpers


def _without(paths: Iterable[_CallPath], helpers: Collection[_Function]) -> list[_CallPath]:
    remaining = (path._replace(frames=_outside_of(path.frames, helpers)) for path in paths)
    return [path for path in remaining if path.frames]


def _pairs_without_common_table(
    first_request: Sequence[_CallPath], second_request: Sequence[_CallPath]
) -> list[tuple[_CallPath, _CallPath]]:
    """Return the pairs of calls of two requests from one line, if that line reaches other tables in each request."""
    pairs: list[tuple[_CallPath, _CallPath]] = []
    for line in {path.frames[0] for path in first_request}:
        first_paths = [path for path in first_request if path.frames[0] == line and path.table]
        second_paths = [path for path in second_request if path.frames[0] == line and path.table]
        if {path.table for path in first_paths}.isdisjoint(path.table for path in second_paths):
            pairs += itertools.product(first_paths, second_paths)
    return pairs


def _end_in_helper(first: _CallPath, second: _CallPath) -> bool:
    """Return whether two different calls come from one line through different callers, which marks a shared helper."""
    first_lines = [(frame.file, frame.line) for frame in first.frames]
    second_lines = [(frame.file, frame.line) for frame in second.frames]
    # After an `await`, a stack lacks some of its callers. So each must have a line that the other lacks.
    has_same_callers = set(first_lines) <= set(second_lines) or set(second_lines) <= set(first_lines)
    return first.subject != second.subject and first_lines[0] == second_lines[0] and not has_same_callers


def _helper_packages(paths: Collection[_CallPath], helper_functions: Collection[_Function]) -> frozenset[str]:
    """Return the installed packages that only provide helpers to the application.

    Most calls end in the helpers of such a package, and most of those calls enter it from different lines.

    A package that has both the helpers and the logic is called from one line for all calls of a request.
    """
    distinct_stacks = {path.frames for path in paths}
    stacks_by_package = defaultdict(list)
    for frames in distinct_stacks:
        if _function_of(frames[0]) in helper_functions and (package := _package_of(frames[0])) is not None:
            stacks_by_package[package].append(frames)
    packages = set()
    for package, stacks in stacks_by_package.items():
        callers = {next((frame for frame in frames if _package_of(frame) != package), None) for frames in stacks}
        if None not in callers and 2 * len(callers) > len(stacks) > len(distinct_stacks) / 2:
            packages.add(package)
    return frozenset(packages)


def _outside_of(frames: Iterable[Frame], functions: Collection[_Function]) -> tuple[Frame, ...]:
    return tuple(frame for frame in frames if _function_of(frame) not in functions)


def _function_of(frame: Frame) -> _Function:
    has_name = frame.function and "<" not in frame.function  # Runtimes write `<lambda>` or `<anonymous>`.
    return _Function(frame.file, frame.function if has_name else frame.line)


def _package_of(frame: Frame) -> str | None:
    return frame.package if frame.origin is Origin.LIBRARY else None
