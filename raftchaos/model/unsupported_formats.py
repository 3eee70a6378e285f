"""Detection of experiment files that were written for other tools and that raftchaos can neither run nor import.

The commands `raftchaos validate` and `raftchaos import` reject such a file, and refer the user to the table of
equivalent raftchaos features in docs/guides/migrating.md.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

_TOOLS_BY_API_GROUP: Final = {"litmuschaos.io": "Litmus", "argoproj.io": "Argo"}
_CHAOS_TOOLKIT_FIELDS: Final = ("method", "steady-state-hypothesis")


def unsupported_tool(document: Mapping[str, Any]) -> str | None:
    """Return the name of the unsupported tool that the document was written for, or None for any other document."""
    api_version = document.get("apiVersion")
    if api_version is not None:
        api_group = str(api_version).partition("/")[0]
        return _TOOLS_BY_API_GROUP.get(api_group)
    # The document may also be a Chaos Toolkit journal (the record of a run), which has the field `experiment`.
    for experiment in (document, document.get("experiment")):
        if isinstance(experiment, Mapping) and any(field in experiment for field in _CHAOS_TOOLKIT_FIELDS):
            return "Chaos Toolkit"
    return None


def migration_advice(tool: str) -> str:
    """Return the sentence that tells users how to proceed with a file of this tool."""
    return f"{tool} files cannot be imported, but docs/guides/migrating.md lists the equivalents"
