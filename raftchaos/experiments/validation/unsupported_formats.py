"""Detection of experiment files that were written for other tools.

Validation rejects such a file, and refers the user to the tables of equivalents in docs/guides/migrating.md.
"""

from collections.abc import Mapping
from typing import Any, Final

_TOOLS_BY_API_GROUP: Final = {"chaos-mesh.org": "Chaos Mesh", "litmuschaos.io": "Litmus", "argoproj.io": "Argo"}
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
    return f"{tool} files must be rewritten by hand, and docs/guides/migrating.md lists the equivalents"
