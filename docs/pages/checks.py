"""Generate docs/reference/checks.md from the checks of the scan, and the docstrings of their modules."""

from __future__ import annotations

import importlib
import inspect
from typing import Final

from raftchaos.scan import checks as checks_package
from raftchaos.scan.checks.framework.check import Check, DeploymentCheck, JobCheck
from raftchaos.scan.checks.framework.registry import built_in_checks

_HEAD: Final = """# The checks of a scan

This page is generated (`make pages`); do not edit it.

A [scan](../guides/scan.md) reports a finding where your service breaks one of these {count} rules. Select checks with
`--check NAME` or `--skip-check NAME`, or [add your own](../guides/scan.md#your-own-checks).
A name such as `unsafe_retry.crash` stands for a part of a check, which you can also select or skip by itself."""
_TITLES: Final = {Check: "Requests", DeploymentCheck: "Deployments", JobCheck: "Workers"}


def checks_page() -> str:
    """Return the text of the page."""
    checks = built_in_checks()
    names = sorted({check.base_name for check in checks})
    lines = [_HEAD.format(count=len(names))]
    for kind, title in _TITLES.items():
        lines += ["", f"## {title}", "", "| check | rule |", "|---|---|"]
        lines += [
            f"| [`{check.name}`](#{check.base_name}) | {check.summary} |" for check in checks if isinstance(check, kind)
        ]
    lines += ["", "## The rules in detail"]
    for name in names:
        module = importlib.import_module(f"{checks_package.__name__}.{name}")
        lines += ["", f"### {name}", "", inspect.getdoc(module) or ""]
    return "\n".join(lines) + "\n"
