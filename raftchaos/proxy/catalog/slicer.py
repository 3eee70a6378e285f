"""The `slicer` fault: a proxy relays data in small pieces, with pauses between them."""

from typing import Annotated

from msgspec import Meta

from raftchaos.common.schema.values import Direction, Milliseconds
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.proxy.spec.fault_parameters import ConnectionFaultParameters, ProxyFaultType

_Size = Annotated[int, Meta(ge=1, le=64 * 1024)]


class SlicerParameters(ConnectionFaultParameters):
    """Splits the data that flows through a proxy, to expose code that expects a whole message in one read."""

    average_bytes: Annotated[_Size, "Average size of a piece, 1 to 65536 bytes; default 64."] = 64
    variation_bytes: Annotated[
        int,
        Meta(ge=0, le=64 * 1024),
        "Random variation of the size, smaller than averageBytes; default 0. Each size is drawn uniformly from "
        "averageBytes - variationBytes to averageBytes + variationBytes.",
    ] = 0
    delay_ms: Annotated[Milliseconds, "Pause before each piece, in milliseconds, 0 to 600000; default 1."] = 1.0
    direction: Annotated[Direction, "Which data is split: downstream (the default), upstream, or both."] = "downstream"

    def validate(self) -> Violation | None:
        if self.variation_bytes >= self.average_bytes:
            return FieldConflict("variationBytes smaller than averageBytes")
        return None


FAULT = ProxyFaultType(
    type="slicer",
    parameters=SlicerParameters,
    protocol="tcp",
    summary="data through a proxy arrives in small pieces",
    symptom="slow",
    activity_phrase="while its data was cut into pieces",
    example={"averageBytes": 16},
    affects_calls_unevenly=False,
    call_delay=None,
)
