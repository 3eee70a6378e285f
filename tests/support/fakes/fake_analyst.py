"""An analyst that runs in the test's process instead of a child process."""

import select
from pathlib import Path
from typing import Any

from raftchaos.analytics.analyst.protocol import Delivery, ObjectiveInput, Query, QueryFailure, QueryResult
from raftchaos.analytics.analyst.service import AnalystService
from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.analytics.results.objectives import ObjectiveAnalysis
from raftchaos.common.errors import error_from_code
from raftchaos.common.records.record import pack, unpack
from raftchaos.common.system.clock import Clock
from tests.support.analytics.objectives import refresh_and_fit


class FakeAnalyst:
    """Implements `api.interface.AnalystServices`."""

    def __init__(self, folder: Path, node: str, clock: Clock) -> None:
        self.desk = AnalystService(folder, node, clock)
        self._clock = clock
        self.report = AnalystReport()
        self.objectives: dict[str, ObjectiveAnalysis] = {}
        self.is_down = False

    def analyze(self, *contents: ObjectiveInput) -> None:
        """Deliver objectives and their readings, and fit their models."""
        for content in contents:
            assert isinstance(self.desk.handle_message(Delivery(1, content)), QueryResult)
        refresh_and_fit(self.desk._engine.insight_tracker)
        self.objectives |= {
            report.name: report.analysis for report in self.desk.take_objective_reports() if report.analysis
        }

    async def query(self, what: str, **fields: Any) -> bytes:
        return self.answer(what, **fields)

    def answer(self, what: str, **fields: Any) -> bytes:
        query = Query(1, self._clock.boot() + 60, what, fields)
        answer = self.desk.handle_message(unpack(pack(query), Query))
        if answer is None:
            self.desk.advance_queries()
            select.select(self.desk.busy_processes, [], [], 120)
            (answer,) = self.desk.advance_queries()
        self.desk.close()
        if isinstance(answer, QueryFailure):
            raise error_from_code(answer.code, answer.message, hint=answer.hint)
        assert isinstance(answer, QueryResult)
        return answer.body
