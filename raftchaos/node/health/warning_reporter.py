"""Writes the changes of this node's warnings to the replicated log, from where they reach the notifiers.

The reporter has no timer. It is asked to check whenever the peer is awake anyway, and writes only if something has
changed.
"""

import asyncio
import logging
import math
from typing import Final

from raftchaos.analytics.results.views import Insight
from raftchaos.cluster.state_machine.commands import ReportWarnings
from raftchaos.common.errors import RaftchaosError
from raftchaos.node.context import PeerContext
from raftchaos.node.health.own_warnings import AnalystResults
from raftchaos.node.health.survey import awaits_analysis
from raftchaos.node.health.warning_changes import WarningChanges, WarningTracker

CHECK_SECONDS: Final = 5.0
"""The shortest time between two checks, and so between two log entries of one node."""
_FRESH_SECONDS: Final = 300.0
"""While the analyst is stuck or restoring, only its warnings of at most this age count."""

log = logging.getLogger(__name__)


class WarningReporter:
    """Reports the warnings of this node's host, proxies and objectives."""

    def __init__(self, peer: PeerContext, analyst: AnalystResults) -> None:
        self._peer = peer
        self._analyst = analyst
        self._tracker = WarningTracker(peer.name)
        self._checked_at = -math.inf
        self._changes: WarningChanges | None = None
        """The changes that are being written, if any."""
        self._has_changes = asyncio.Event()

    def check(self) -> None:
        """Compare the analyst's latest results with the state, and let `run` write the difference. Call this often."""
        clock = self._peer.clock
        if self._changes is not None or clock.boot() - self._checked_at < CHECK_SECONDS or self._peer.node is None:
            return
        self._checked_at = clock.boot()
        changes = self._tracker.changes(
            self._peer.state,
            self._insights(),
            self._analyzed_objectives(),
            boot_time=self._checked_at,
            wall_time=clock.wall(),
        )
        if changes.changed or changes.ended:
            self._changes = changes
            self._has_changes.set()

    async def run(self) -> None:
        """Write the changes until cancelled."""
        while True:
            await self._has_changes.wait()
            self._has_changes.clear()
            assert self._changes is not None
            command = ReportWarnings(
                self._peer.name, self._peer.incarnation, self._changes.changed, self._changes.ended
            )
            try:
                await self._peer.write(command)
            except RaftchaosError as error:  # The next check finds the same difference.
                log.debug("the warnings could not be reported: %s", error)
            self._changes = None

    def _analyzed_objectives(self) -> set[str]:
        analyses = () if self._analyst.is_down else self._analyst.objectives.values()
        return {analysis.name for analysis in analyses if not awaits_analysis(analysis.summary(self._peer.name))}

    def _insights(self) -> list[Insight]:
        of_objectives = (insight for analysis in self._analyst.objectives.values() for insight in analysis.insights)
        insights = [*self._analyst.report.insights, *of_objectives]
        if not self._analyst.is_down:
            return insights
        # On a busy host, an analyst that has found a breach may need minutes to restore its other models.
        oldest = self._peer.clock.wall() - _FRESH_SECONDS
        return [insight for insight in insights if insight.is_alerting and insight.made_at >= oldest]
