"""The `corrupt` fault: a proxy changes or drops some of the bytes that it relays."""

from typing import Annotated, Literal

from raftchaos.common import limits
from raftchaos.common.schema.values import Direction, Probability
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.proxy.spec.fault_parameters import ConnectionFaultParameters, ProxyFaultType


class CorruptParameters(ConnectionFaultParameters):
    """Corrupts the data that flows through a proxy, regardless of its protocol."""

    mode: Annotated[
        Literal["bitFlips", "randomBytes", "truncation"],
        "How data is corrupted. bitFlips (the default): one bit of a byte is flipped; randomBytes: a byte is replaced "
        "with a random one; truncation: only the first half of a burst of data arrives.",
    ] = "bitFlips"
    rate: Annotated[
        Probability,
        "Share of the bytes that are corrupted, 0 to 0.1; default 0.001. With truncation, the share of the bursts "
        "that are truncated, 0 to 1.",
    ] = 0.001
    direction: Annotated[Direction, "Which data is corrupted: downstream (the default), upstream, or both."] = (
        "downstream"
    )

    def validate(self) -> Violation | None:
        if self.mode == "truncation" or self.rate <= limits.MAX_CORRUPTION_RATIO:
            return None
        return FieldConflict("a rate of at most 0.1, unless mode is truncation")


FAULT = ProxyFaultType(
    type="corrupt",
    parameters=CorruptParameters,
    protocol="tcp",
    summary="data through a proxy is corrupted",
    symptom="wrong",
    activity_phrase="while its data was damaged",
    example={"rate": 0.01},
    affects_calls_unevenly=True,
    call_delay=None,
)
