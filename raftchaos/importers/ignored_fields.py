"""The fields of other tools that importers may ignore.

These fields do not affect which fault is injected, where, for how long, or how the result is evaluated. A translator
can skip a field without a warning only if it is listed here.
"""

from __future__ import annotations

from enum import Enum
from typing import Final

ALL_REMAINING: Final = "*"
"""A wildcard for every field that has not been consumed."""


class IgnoredField(Enum):
    """A group of ignorable fields. Each value is the reason and the space-separated field names."""

    DESCRIPTION = "describes it for people", "title description tags version contributions extensions"
    LABEL = "only a name", "name"
    RESOURCE = "what Kubernetes or the tool notes about a resource", "apiVersion status"
    METADATA = "what Kubernetes or the tool notes about a resource", ALL_REMAINING
    AFTER_FAILURE = (
        "whether an experiment that has failed continues; the verdict is the same",
        "stopOnFailure abortWithStatusCheck",
    )
    VARIABLE = "no field names this variable", ALL_REMAINING
    HISTORY = "how much the tool remembers", "historyLimit recordsHistoryLimit enableReporting enable_reporting"

    MESH_MACHINE = "how Chaos Mesh does it", "uid fill-by-fallocate"
    MESH_MEMORY = "the workers share the size", "workers"

    TOXIPROXY = "what toxiproxy says about itself", "version Logger"

    def __init__(self, reason: str, names: str) -> None:
        self.reason = reason
        self.names = names.split()
