"""Generate docs/reference/checks.md from the checks of the scan."""

from __future__ import annotations

from typing import Final

from raftchaos.scan.checks.framework.check import Check, DeploymentCheck, JobCheck
from raftchaos.scan.checks.framework.registry import built_in_checks

_HEAD: Final = """# The checks of a scan

This page is generated (`make pages`); do not edit it.

A [scan](../guides/scan.md) reports a finding where your service breaks one of these rules. Select checks with
`--check NAME` or `--skip-check NAME`, or [add your own](../guides/scan.md#your-own-checks)."""
_TITLES: Final = {Check: "Requests", DeploymentCheck: "Deployments", JobCheck: "Workers"}


def checks_page() -> str:
    """Return the text of the page."""
    lines = [_HEAD]
    for kind, title in _TITLES.items():
        lines += ["", f"## {title}", "", "| check | rule |", "|---|---|"]
        lines += [f"| `{check.name}` | {check.summary} |" for check in built_in_checks() if isinstance(check, kind)]
    return "\n".join(lines) + "\n"
