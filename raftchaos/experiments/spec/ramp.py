"""The fields `ramp` and `bisect`, which expand one step into a series of steps with increasing fault strength.

The *strength* is the value of one fault parameter, such as `latencyMs`. The strengths form a geometric sequence, and
each gets one stage. A ramp runs all stages in order. A search uses bisection to find the strength at which the service
loses its steady state.
"""

import math
from typing import Annotated, Final

from msgspec import Meta, field

from raftchaos.common.schema.base import SpecModel
from raftchaos.common.schema.violations import FieldConflict, Violation

_STAGE_RATIO: Final = 1.15  # A search aims for this factor between the strengths of adjacent stages.
_MAX_STAGES: Final = 24  # A search over this many stages runs at most ten of them.

_Strength = Annotated[float, Meta(gt=0)]


class StrengthRange(SpecModel):
    """A search for the strength at which a fault breaks the service.

    The search raises the strength in stages and then bisects the remaining range. A stage ends when the steady state is
    breached, or after `durationSeconds`. The next one begins once the service has recovered.
    """

    parameter: Annotated[str, Meta(min_length=1), "Name of the fault parameter to vary, such as latencyMs."]
    from_: Annotated[_Strength, "The parameter's weakest value, above 0."] = field(name="from")
    to: Annotated[
        _Strength,
        "The parameter's strongest value, above 0. It is less than `from` if smaller values make the fault stronger.",
    ]

    def validate(self) -> Violation | None:
        if self.from_ == self.to:
            return FieldConflict("different values for `from` and `to`")
        return super().validate()

    @property
    def stage_count(self) -> int:
        """The number of strengths, chosen so that adjacent ones differ by a factor of about `_STAGE_RATIO`."""
        return min(_MAX_STAGES, 1 + math.ceil(abs(math.log(self.to / self.from_)) / math.log(_STAGE_RATIO)))

    def values(self) -> list[float]:
        """Return the strengths as a geometric sequence, weakest first, rounded to three significant digits."""
        last_index = self.stage_count - 1
        exact_strengths = [
            self.from_ * (self.to / self.from_) ** (index / last_index) for index in range(last_index + 1)
        ]
        # If `from` and `to` are integers, use integer strengths, unless the bounds are too small for this many stages.
        use_integers = (
            self.from_ == int(self.from_) and self.to == int(self.to) and max(self.from_, self.to) >= 2 * last_index
        )
        rounded_strengths = [float(f"{value:.3g}") for value in exact_strengths]
        strengths = [self.from_, *rounded_strengths[1:-1], self.to]
        return list(dict.fromkeys(int(value) if use_integers else value for value in strengths))


class Ramp(StrengthRange):
    """A step that is repeated with increasing strength. A breach of the steady state ends the task as usual."""

    steps: Annotated[
        int,
        Meta(ge=2, le=_MAX_STAGES),
        "Number of values, 2 to 24; default 5. Each is stronger than the previous one by the same factor.",
    ] = 5

    @property
    def stage_count(self) -> int:
        """The number of strengths, which the document sets in `steps`."""
        return self.steps
