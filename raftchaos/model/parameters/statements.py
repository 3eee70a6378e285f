"""Parameters of faults that refuse statements of SQL."""

from __future__ import annotations

from typing import Annotated

from raftchaos.model.parameters.proxied import ConnectionFaultParameters, ConnectionMatch
from raftchaos.model.values import Globs, Probability


class StatementMatch(ConnectionMatch):
    """Which statements: all fields must match, of a list any value. * stands for any characters."""

    query: Annotated[
        Globs | None,
        "Its text with single spaces, in capitals or not, such as update orders*, or a list. Commits fail only if "
        "`commit` is named.",
    ] = None


class StatementFaultParameters(ConnectionFaultParameters):
    """Parameters of a fault that refuses statements."""

    probability: Annotated[
        Probability, "Share of these statements or sessions that are refused, 0 to 1; default 1; 0 refuses none."
    ] = 1.0
    match: Annotated[
        StatementMatch | None,
        "Only statements for which all fields match: {clientAddress, host, query}; absent: all that write.",
    ] = None
