"""The `mongodb_error` fault: a proxy answers MongoDB commands with the server's own errors."""

from typing import Annotated, Literal

from raftchaos.common.schema.values import Probability
from raftchaos.proxy.spec.fault_parameters import ConnectionFaultParameters, ProxyFaultType

MongoDbErrorName = Literal[
    "not_primary",
    "shutdown",
    "max_time_expired",
    "write_concern_timeout",
    "unsatisfiable_write_concern",
    "interrupted_by_step_down",
    "write_conflict",
]


class MongoDbErrorParameters(ConnectionFaultParameters):
    """Responds to commands with the error, the labels and the `topologyVersion` that MongoDB would send.

    With not_primary and shutdown, the server also reports that state to the drivers from the first refused command on,
    so they wait for another primary. It does not if `call` or `probability` selects only some commands. The peer needs
    the extra `raftchaos[mongodb]`.
    """

    error: Annotated[
        MongoDbErrorName,
        "The error. not_primary (the default): the primary has stepped down, and refuses writes and reads that need a "
        "primary; shutdown: the server is shutting down; max_time_expired: reads and writes exceed their time limit; "
        "write_conflict: a write in a transaction aborts it with the label TransientTransactionError. "
        "With write_concern_timeout, unsatisfiable_write_concern and interrupted_by_step_down, a write or commit is "
        "applied, but its reply has a write concern error.",
    ] = "not_primary"
    probability: Annotated[
        Probability, "Share of the matching commands that get the error, 0 to 1; default 1; 0 affects none."
    ] = 1.0


FAULT = ProxyFaultType(
    type="mongodb_error",
    parameters=MongoDbErrorParameters,
    protocol="tcp",
    summary="MongoDB responds to commands with its native errors, as in an election",
    symptom="wrong",
    activity_phrase="while its commands got errors",
    example={"error": "not_primary"},
    affects_calls_unevenly=False,
    call_delay=None,
    may_be_http=False,
)
