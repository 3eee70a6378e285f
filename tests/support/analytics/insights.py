"""An example of an insight, for tests of the code that displays or exports one."""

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
    crossing_probability=0.9,
    crossing=Crossing(300.0, 900.0),
    summary="Act soon: the error rate is 3 %, and will probably exceed its objective of 5 % in 5 to 16 min.",
    recommendation="Read the upstream's log.",
)
