"""Finds the checks: the modules of `raftchaos.scan.checks`, those of installed packages, and files of the user."""

from __future__ import annotations

import dataclasses
import importlib
import importlib.util
import pkgutil
import re
import sys
from collections.abc import Callable, Collection, Sequence
from functools import partial
from importlib.metadata import entry_points
from pathlib import Path
from types import ModuleType
from typing import Any, Final, NamedTuple

from raftchaos.common.errors import UsageError
from raftchaos.scan import checks as built_in_package
from raftchaos.scan.checks.framework.check import BaseCheck, Check, JobCheck, Judgment, Weakness
from raftchaos.scan.model.cases import GapKind, NotTested
from raftchaos.scan.model.former_names import FORMER_CHECKS, FormerCheck

ENTRY_POINT_GROUP: Final = "raftchaos.checks"
_CHECK_NAME: Final = re.compile(r"[a-z][a-z0-9_]*(\.[a-z_]+)?")
_LEFT_OUT: Final = NotTested(
    "left_out", "the trial showed a kind of weakness that the options of the scan leave out", GapKind.NOTE
)
"""Such a weakness may hide the others of its check. A worker that has exited, for example, cannot stall."""


class CheckSelection(NamedTuple):
    """The checks that a scan runs, and the names of those that would apply but are left out."""

    checks: tuple[BaseCheck, ...]
    skipped: tuple[str, ...] = ()
    observers: tuple[BaseCheck, ...] = ()
    """The skipped checks that explain restarts or observe other trials, unless `--skip-check` names them."""


def built_in_checks() -> list[BaseCheck]:
    """Return the checks that come with raftchaos, with an entry for each of their workloads and parts."""
    modules = pkgutil.iter_modules(built_in_package.__path__, f"{built_in_package.__name__}.")
    definitions = (value for module in modules for value in vars(importlib.import_module(module.name)).values())
    return [value for value in definitions if isinstance(value, BaseCheck)]


def select_checks(
    kind: type[BaseCheck] | tuple[type[BaseCheck], ...],
    extra: Sequence[BaseCheck] = (),
    only: Collection[str] = (),
    skip: Collection[str] = (),
) -> CheckSelection:
    """Select among the built-in, the installed and the `extra` checks of some kinds.

    A name in `only` or `skip` may be that of a check with all its parts, of one part, or of a former check.

    Raises:
        UsageError: A check cannot be loaded, a name is invalid, unknown or taken, or no check remains.
    """
    installed = entry_points(group=ENTRY_POINT_GROUP)
    skipped = {entry.name for entry in installed if entry.name in skip}
    plugins = [_load(f"the plug-in {entry.name}", entry.load) for entry in installed if entry.name not in skipped]
    checks: dict[str, BaseCheck] = {}
    for check in (*built_in_checks(), *plugins, *extra):
        # A rule that holds for requests and for jobs has a check of the same name for each.
        is_taken = check.name in FORMER_CHECKS or (check.name in checks and isinstance(check, kind))
        if is_taken or not _CHECK_NAME.fullmatch(check.name):
            raise UsageError(f"found a check named {check.name!r}, expected a unique name such as slow_failure")
        if isinstance(check, kind):
            checks[check.name] = check
    known_names = {*checks, *skipped, *(name for check in checks.values() for name in _merged_into(check))}
    for name in (*only, *skip):
        if name not in known_names:
            listing = "".join(f"\n  {check.name}: {check.summary}" for check in checks.values())
            raise UsageError(f"this scan has no check {name!r}", hint=f"its checks are:{listing}")

    def is_selected(*names: str) -> bool:
        return (not only or any(name in only for name in names)) and not any(name in skip for name in names)

    selected = []
    observers = []
    for check in checks.values():
        names = (check.base_name, check.name)
        merged = _merged_into(check)
        left_out = [name for name in merged if not is_selected(*names, name)]
        runs = len(left_out) < len(merged) if merged else is_selected(*names)
        if runs:
            selected.append(_without_weaknesses_of([merged[name] for name in left_out], check) if left_out else check)
            skipped.update(left_out)
        else:
            skipped.add(check.name)
            if (check.explains_restarts or check.observes) and {*names, *merged}.isdisjoint(skip):
                observers.append(dataclasses.replace(check, is_observer=True))
    if not selected:
        raise UsageError("all checks are left out", hint="name fewer with --skip-check")
    return CheckSelection(tuple(selected), tuple(sorted(skipped)), tuple(observers))


def _merged_into(check: BaseCheck) -> dict[str, FormerCheck]:
    return {
        name: former
        for name, former in FORMER_CHECKS.items()
        if former.successor == check.name and former.is_of_workers == isinstance(check, JobCheck)
    }


def _without_weaknesses_of(former_checks: Sequence[FormerCheck], check: BaseCheck) -> BaseCheck:
    """Return a merged check that neither provokes nor reports the weaknesses of some of its former checks."""
    merged: Any = check  # The arguments of its functions depend on its workload.

    def judge(*arguments: object) -> Judgment:
        judgment: Judgment = merged.judge(*arguments)
        is_left_out = isinstance(judgment, Weakness) and any(
            former.former_cause(judgment.cause) is not None for former in former_checks
        )
        return _LEFT_OUT if is_left_out else judgment

    if isinstance(check, Check):  # The trials of a worker do not depend on its checks.
        suffixes = [former.cause_suffix for former in former_checks]
        merged = dataclasses.replace(merged, plan=partial(merged.plan, left_out=suffixes))
    narrowed: BaseCheck = dataclasses.replace(merged, judge=judge)
    return narrowed


def load_check_file(file: Path) -> BaseCheck:
    """Run a Python file, and return its `CHECK`. Raise `UsageError` if that fails."""

    def import_file() -> ModuleType:
        spec = importlib.util.spec_from_file_location(f"raftchaos_check_{file.stem}", file)
        if spec is None or spec.loader is None:
            raise ImportError("its name does not end with .py")
        module = importlib.util.module_from_spec(spec)
        sys.modules[spec.name] = module  # Dataclasses and records look up their annotations there.
        spec.loader.exec_module(module)
        return module

    return _load(str(file), import_file)


def _load(source: str, import_module: Callable[[], object]) -> BaseCheck:
    try:
        check = getattr(import_module(), "CHECK", None)
    except Exception as error:
        raise UsageError(
            f"{source} cannot be loaded: {type(error).__name__}: {error}", hint="correct the check, or leave it out"
        ) from error
    if not isinstance(check, Check | JobCheck):
        raise UsageError(f"{source} defines no check", hint="add `CHECK = Check(...)` to the module")
    return check
