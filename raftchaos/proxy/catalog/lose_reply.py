"""The `lose_reply` fault: the server does the work of a call, but its reply never reaches the client."""

from typing import Annotated, Literal

from raftchaos.common.schema.values import Probability
from raftchaos.proxy.spec.fault_parameters import ConnectionFaultParameters, ProxyFaultType


class LoseReplyParameters(ConnectionFaultParameters):
    """Lets a call reach the server, and drops the reply, so that the client cannot know whether the call took effect.

    A client that simply tries again may do the work twice. Logins and other handshakes are affected only if `call`
    names them.
    """

    probability: Annotated[Probability, "Share of the calls that are affected, 0 to 1; default 1; 0 affects none."] = (
        1.0
    )
    ending: Annotated[
        Literal["reset", "close", "silent"],
        "What the client gets instead of the reply. reset (the default): the connection is reset; close: it is "
        "closed in an orderly way; silent: nothing, until the connection is reset at the end of the fault.",
    ] = "reset"


FAULT = ProxyFaultType(
    type="lose_reply",
    parameters=LoseReplyParameters,
    protocol="tcp",
    summary="calls through a proxy are carried out, but their replies are lost",
    symptom="down",
    activity_phrase="while its replies were lost",
    affects_calls_unevenly=False,
    call_delay=None,
)
