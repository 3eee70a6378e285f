"""Finds the checks: the modules of `raftchaos.scan.checks`, those of installed packages, and files of the user."""

import dataclasses
import importlib
import importlib.util
import pkgutil
import re
import sys
from collections.abc import Callable, Collection, Sequence
from importlib.metadata import entry_points
from pathlib import Path
from types import ModuleType
from typing import Final, NamedTuple

from raftchaos.common.errors import UsageError
from raftchaos.scan import checks as built_in_package
from raftchaos.scan.checks.framework.check import BaseCheck, Check, JobCheck

ENTRY_POINT_GROUP: Final = "raftchaos.checks"
_CHECK_NAME: Final = re.compile(r"[a-z][a-z0-9_]*(\.[a-z_]+)?")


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

    A name in `only` or `skip` may be that of a check with all its parts, or of one part.

    Raises:
        UsageError: A check cannot be loaded, a name is invalid, unknown or taken, or no check remains.
    """
    installed = entry_points(group=ENTRY_POINT_GROUP)
    skipped = {entry.name for entry in installed if entry.name in skip}
    plugins = [_load(f"the plug-in {entry.name}", entry.load) for entry in installed if entry.name not in skipped]
    checks: dict[str, BaseCheck] = {}
    for check in (*built_in_checks(), *plugins, *extra):
        # A rule that holds for requests and for jobs has a check of the same name for each.
        is_taken = check.name in checks and isinstance(check, kind)
        if is_taken or not _CHECK_NAME.fullmatch(check.name):
            raise UsageError(f"found a check named {check.name!r}, expected a unique name such as slow_failure")
        if isinstance(check, kind):
            checks[check.name] = check
    known_names = {*checks, *skipped}
    for name in (*only, *skip):
        if name not in known_names:
            listing = "".join(f"\n  {check.name}: {check.summary}" for check in checks.values())
            raise UsageError(f"this scan has no check {name!r}", hint=f"its checks are:{listing}")

    selected = []
    observers = []
    for check in checks.values():
        names = {check.base_name, check.name}
        is_skipped_by_name = not names.isdisjoint(skip)
        if (not only or not names.isdisjoint(only)) and not is_skipped_by_name:
            selected.append(check)
            continue
        skipped.add(check.name)
        if (check.explains_restarts or check.observes) and not is_skipped_by_name:
            observers.append(dataclasses.replace(check, is_observer=True))
    if not selected:
        raise UsageError("all checks are left out", hint="name fewer with --skip-check")
    return CheckSelection(tuple(selected), tuple(sorted(skipped)), tuple(observers))


def load_check_file(file: Path) -> BaseCheck:
    """Run a Python file, and return its `CHECK`. Raise `UsageError` if that fails."""

    def import_file() -> ModuleType:
        spec = importlib.util.spec_from_file_location(f"raftchaos_check_{file.stem}", file)
        if spec is None or spec.loader is None:
            raise ImportError("its name does not end with .py")
        module = importlib.util.module_from_spec(spec)
        sys.modules[spec.name] = module  # Dataclasses and records resolve their annotations through `sys.modules`.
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
