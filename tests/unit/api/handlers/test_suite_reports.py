"""Tests of the report of a suite run over HTTP."""

import asyncio
import json

import aiohttp
import pytest

from raftchaos.api.handlers import suite_reports
from raftchaos.common.errors import NotFound, UsageError
from raftchaos.node.observation.report_collector import ReportCollector
from raftchaos.reports.formats import FORMATS
from tests.support.fakes.fake_peer import ServedPeers
from tests.support.report.finished_run import finish_a_run


async def _tasks_with_details(served: ServedPeers) -> list[str]:
    data = json.loads(await served.client.suite_run_report("run", "json"))
    assert data["suiteRun"]["summary"]["failures"][0]["requests"]["failed"] == 77
    return [report["task"]["id"] for report in data["reports"]]


async def test_each_format_is_a_download(
    served: ServedPeers, http: aiohttp.ClientSession, document: dict[str, object]
) -> None:
    task = await finish_a_run(served, document)
    for form, extension in FORMATS.items():
        async with http.get("/api/v1/suite-runs/run/report", params={"format": form}) as response:
            assert response.headers["Content-Disposition"] == f'attachment; filename="run{extension}"'
            assert "77 of " in await response.text()
    assert await _tasks_with_details(served) == [task]
    with pytest.raises(UsageError, match="html, json, junit, markdown"):
        await served.client.suite_run_report("run", "pdf")
    with pytest.raises(NotFound):
        await served.client.suite_run_report("other")


async def test_the_report_outlives_the_tasks(served: ServedPeers, document: dict[str, object]) -> None:
    task = await finish_a_run(served, document)
    for peer in served.peers:
        peer.state.finished_tasks.pop(task, None)
    assert await _tasks_with_details(served) == []
    assert "The details of 1 of the tasks are left out" in await served.client.suite_run_report("run")


async def test_a_silent_node_costs_only_the_details(
    served: ServedPeers, document: dict[str, object], monkeypatch: pytest.MonkeyPatch
) -> None:
    await finish_a_run(served, document)
    monkeypatch.setattr(suite_reports, "DETAILS_SECONDS", 0.05)
    monkeypatch.setattr(ReportCollector, "collect", lambda *_: asyncio.Event().wait())
    assert await _tasks_with_details(served) == []
