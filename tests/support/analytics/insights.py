"""Examples of insights, for tests of the code that displays or exports one."""

from msgspec.structs import replace

from raftchaos.analytics.results.recorded_metrics import with_mountpoint
from raftchaos.analytics.results.views import Crossing, Insight, InsightStatus, Limit
from raftchaos.analytics.spec.objective import ObjectiveKind

WARNING = Insight(
    metric="error_ratio",
    label="error rate",
    kind=ObjectiveKind.ERRORS,
    unit="ratio",
    endpoints=("GET /cart",),
    status=InsightStatus.APPROACHING,
    made_at=0.0,
    due_at=1740.0,
    step_seconds=60.0,
    horizon_seconds=1800.0,
    usual=0.0,
    current=0.03,
    predicted=0.1,
    low=0.0,
    high=0.2,
    limit=Limit(0.05, "upper", "objective"),
    crossing=Crossing(300.0, 900.0),
    summary="Act soon: the error rate is 3 %, and will probably exceed its objective of 5 % in 5 to 16 min.",
    recommendation="Read the upstream's log.",
)


def filling_disk(mountpoint: str, made_at: float, seconds_left: float) -> Insight:
    """Return the warning of a host's disk that will be full in `seconds_left`, give or take a third."""
    return replace(
        WARNING,
        metric=with_mountpoint(mountpoint),
        label=f"disk usage of {mountpoint}",
        kind=ObjectiveKind.SATURATION,
        resource="disk",
        unit="%",
        endpoints=(),
        made_at=made_at,
        due_at=made_at + WARNING.due_at,
        current=80.0,
        limit=Limit(95.0, "upper", "default"),
        crossing=Crossing(
            earliest=made_at + seconds_left * 2 / 3,
            expected=made_at + seconds_left,
            latest=made_at + seconds_left * 4 / 3,
            is_exhaustion=True,
        ),
    )
