"""The shared parameters of the faults that reject SQL statements."""

from __future__ import annotations

from typing import Annotated

from raftchaos.model.faults.proxy_base import ConnectionFaultParameters, ConnectionMatch
from raftchaos.model.schema.values import Globs, Probability


class StatementMatch(ConnectionMatch):
    """Selects statements. All fields must match; a list matches if any of its values does. `*` is a wildcard."""

    query: Annotated[
        Globs | None,
        "Its text with single spaces, ignoring case, such as update orders*, or a list. Commits fail only if "
        "`commit` is named.",
    ] = None


class StatementFaultParameters(ConnectionFaultParameters):
    """The parameters of a fault that rejects SQL statements."""

    probability: Annotated[
        Probability, "Share of these statements or sessions that are refused, 0 to 1; default 1; 0 refuses none."
    ] = 1.0
    match: Annotated[
        StatementMatch | None,
        "Only statements for which all fields match: {clientAddress, host, query}; if omitted, all that write.",
    ] = None
