"""The main loop of the query process: runs each assigned query of metrics once, and reports its outcome."""

import asyncio
import logging

from raftchaos.measurements.probe_failures import ProbeCrashed
from raftchaos.probes.access.interface import ProbeAccess
from raftchaos.probes.metrics.client import Pauses
from raftchaos.probes.metrics.queries import MetricQuery
from raftchaos.probes.metrics.query_handler import QueryHandler
from raftchaos.probes.runtime.ipc import MainProcessChannel, QueryAssignment, QueryReport

log = logging.getLogger(__name__)


async def run_queries(channel: MainProcessChannel, access: ProbeAccess) -> None:
    """Run the queries that the main process assigns, until the main process disconnects."""
    # A finished task stays here until its query is withdrawn, so that the next assignment does not repeat the query.
    tasks: dict[str, asyncio.Task[None]] = {}
    pauses = Pauses()

    async def answer(key: str, query: MetricQuery) -> None:
        try:
            outcome = await QueryHandler(key, query, access, pauses).run()
        except Exception as error:  # An unexpected error in one query must not stop the others.
            log.exception("a query of metrics could not be run")
            outcome = ProbeCrashed(repr(error))
        channel.send(QueryReport({key: outcome}))

    def assign(assignment: QueryAssignment) -> None:
        for key in tasks.keys() - assignment.queries.keys():
            tasks.pop(key).cancel()
        for key, query in assignment.queries.items():
            if key not in tasks:
                tasks[key] = asyncio.create_task(answer(key, query))

    await channel.serve(QueryAssignment, assign, QueryReport)
