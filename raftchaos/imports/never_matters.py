"""The table of the fields of other tools that say nothing about what is broken, where, how long, or how it is judged.

A translator can leave a field out without a remark only by a row of this table.
"""

from __future__ import annotations

from enum import Enum
from typing import Final

ALL: Final = "*"
"""In the place of names: every field that was not taken."""


class NeverMatters(Enum):
    """Each row is a reason, and the names of the fields, separated by spaces."""

    DESCRIPTION = "describes it for people", "title description tags version contributions extensions"
    LABEL = "only a name", "name"
    RESOURCE = "what Kubernetes or the tool notes about a resource", "apiVersion status"
    METADATA = "what Kubernetes or the tool notes about a resource", ALL
    AFTER_FAILURE = (
        "whether an experiment that has failed continues; the verdict is the same",
        "stopOnFailure abortWithStatusCheck",
    )
    VARIABLE = "no field names this variable", ALL
    HISTORY = "how much the tool remembers", "historyLimit recordsHistoryLimit enableReporting enable_reporting"

    MESH_MACHINE = "how Chaos Mesh does it", "uid fill-by-fallocate"
    MESH_MEMORY = "the workers share the size", "workers"

    TOXIPROXY = "what toxiproxy says about itself", "version Logger"

    def __init__(self, reason: str, names: str) -> None:
        self.reason = reason
        self.names = names.split()
