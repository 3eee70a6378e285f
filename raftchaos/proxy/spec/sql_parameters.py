"""The shared parameters of the faults that reject SQL statements."""

from typing import Annotated

from raftchaos.common.schema.values import Globs, Probability
from raftchaos.proxy.spec.fault_parameters import ConnectionMatch, ServerErrorParameters


class StatementMatch(ConnectionMatch):
    """Selects statements. All fields must match; a list matches if any of its values does. `*` is a wildcard."""

    query: Annotated[
        Globs | None,
        "Pattern for the statement's text, such as update orders*, or a list. Case is ignored, and whitespace is "
        "collapsed to single spaces. Commits fail only if `commit` is listed explicitly.",
    ] = None


class StatementFaultParameters(ServerErrorParameters):
    """The parameters of a fault that rejects SQL statements."""

    probability: Annotated[
        Probability,
        "Share of the matching statements or sessions that are rejected, 0 to 1; default 1; 0 rejects none.",
    ] = 1.0
    match: Annotated[
        StatementMatch | None,
        "Affects only statements that match all given fields: {clientAddress, host, query}; if omitted, all "
        "statements that write.",
    ] = None
