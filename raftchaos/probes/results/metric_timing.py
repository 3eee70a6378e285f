"""The period of time that the value of a PromQL query describes.

A monitoring server *scrapes* its targets at an interval, so a query returns the past. A query with a range, such as
`rate(errors_total[5m])`, also has a *window*: an event affects its value for that long.
"""

from raftchaos.common.records.record import Count, Record


class QueryTiming(Record, frozen=True, array_like=True):
    """The properties of a query and its series that do not change from one evaluation to the next."""

    interval_ms: Count = 0
    """The time between two new values: the longest scrape interval, rule interval or subquery step that is involved.

    It is 0 for a query that selects no series.
    """
    window_ms: Count = 0
    """The length of the period that one value summarizes, or 0 if a value describes only the moment of a scrape."""
    covered_ms: Count = 0
    """For how long before its last scrape a value is certain to include every event.

    Only the increase of a counter includes the events between two scrapes, so this is 0 if the query has a gauge.
    """
    delay_ms: Count = 0
    """The longest time from an event until the query can show it: the sum of all intervals and offsets on its way."""
    lag_ms: Count = 0
    """The part of that delay by which the server stays behind its own clock, as VictoriaMetrics does."""


class SeriesCounts(Record, frozen=True, array_like=True):
    """Numbers whose changes show that a query may have missed events."""

    targets: Count = 0
    """The number of targets whose last scrape has succeeded, added up over the selectors."""
    counters: Count = 0
    """The number of series whose increase the query uses. The first sample of a new series is no increase."""
    resets: Count = 0
    """How often those series were reset within their ranges. What they had counted since a scrape is then lost."""


class MetricReading(Record, frozen=True, array_like=True):
    """The times that one value of a query describes. They are in milliseconds on the server's clock."""

    timing: QueryTiming
    now_ms: Count
    """The time at which the check began. It relates the other times to the clock of the node."""
    begin_ms: Count
    """The earliest time that can have affected the value."""
    complete_until_ms: Count
    """The time up to which every series has been scraped: the oldest of their latest samples."""
    newest_ms: Count
    """The time of the newest sample of any series. Nothing later has affected the value."""
    counts: SeriesCounts = SeriesCounts()
