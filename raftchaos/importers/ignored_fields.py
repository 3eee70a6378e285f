"""The fields that may be ignored when another tool's document is translated into a raftchaos experiment.

These fields do not affect which fault is injected, where, for how long, or how the result is evaluated. A translator
can skip a field without a warning only if the field is listed here.
"""

from __future__ import annotations

from enum import Enum
from typing import Final

ALL_REMAINING: Final = "*"
"""A wildcard for every field that the translator has not read yet."""


class IgnoredField(Enum):
    """A group of ignorable fields.

    Each value is a pair: the reason why the fields can be ignored, and the field names separated by spaces.
    """

    DESCRIPTION = "only a description", "title description tags version contributions extensions"
    LABEL = "only a name", "name"
    RESOURCE = "bookkeeping by Kubernetes or the original tool", "apiVersion status"
    METADATA = "bookkeeping by Kubernetes or the original tool", ALL_REMAINING
    FAILURE_POLICY = (
        "only controls whether a failed experiment continues; the verdict is the same",
        "stopOnFailure abortWithStatusCheck",
    )
    UNUSED_VARIABLE = "no field refers to this variable", ALL_REMAINING
    HISTORY = (
        "a history or reporting setting of the original tool",
        "historyLimit recordsHistoryLimit enableReporting enable_reporting",
    )

    CHAOS_MESH_INTERNALS = "an implementation detail of Chaos Mesh", "uid fill-by-fallocate"
    MEMORY_WORKERS = "the total size does not depend on the number of workers", "workers"

    TOXIPROXY = "information about toxiproxy itself", "version Logger"

    def __init__(self, reason: str, names: str) -> None:
        self.reason = reason
        self.names = names.split()
