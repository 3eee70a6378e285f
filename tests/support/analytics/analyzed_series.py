"""An objective's series with a forecast, for tests of the metrics that export it."""

from msgspec.structs import replace

from raftchaos.analytics.results.analyst_report import LatestComponents
from raftchaos.analytics.results.collection import CollectionState, CollectionStatus
from raftchaos.analytics.results.objectives import ObjectiveAnalysis, SeriesAnalysis
from raftchaos.analytics.results.views import Crossing, Prediction
from raftchaos.cluster.state_machine import commands
from tests.support.analytics.insights import WARNING
from tests.support.fakes.fake_metrics_source import FakeMetricsSource, FixedClock
from tests.support.sample_objectives import objective

NOW = FixedClock().wall()
DAY = 86_400
FILLING = replace(
    WARNING,
    metric='disk_percent{mountpoint="/var"}',
    made_at=NOW,
    crossing=Crossing(NOW + DAY, None, NOW + 3 * DAY),
    long_range=Prediction(at=NOW + 3 * DAY, value=0.05, low=0.04, high=0.06),
)
SERIES = SeriesAnalysis(
    metric=r'disks{instance="db:9100",job="node",volume="C:\\"}',
    current=0.03,
    last_reading_at=NOW,
    insight=FILLING,
    components=LatestComponents(observed=0.03, trend=0.04, seasonal=-0.01, remainder=0.0),
    trend_per_hour=0.001,
    anomaly_severity=0.5,
)


def analyze(source: FakeMetricsSource, *series: SeriesAnalysis, alert_on_anomalies: bool = False) -> None:
    """Give the source an objective `disks`, whose analysis has these series."""
    disks = replace(objective("disks"), alert_on_anomalies=alert_on_anomalies)
    source.do(commands.SaveObjectives([disks]))
    source.collection["disks"] = CollectionState(CollectionStatus.OK)
    source.analyst.objectives["disks"] = ObjectiveAnalysis(name="disks", kind=disks.kind, series=series)
