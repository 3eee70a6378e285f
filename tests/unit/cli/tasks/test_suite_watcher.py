"""Tests of how a command fetches the results of a suite run."""

from typing import Any

import pytest

from raftchaos.cli.tasks.suite_watcher import SuiteResults, SuiteWatcher
from raftchaos.client import transport
from raftchaos.common.errors import NotFound
from tests.support.api_servers import document, served
from tests.support.fakes.fake_peer import ServedPeers
from tests.support.report.finished_run import finish_a_run

__all__ = ["document", "served"]


@pytest.mark.parametrize("has_whole_report", [True, False])
async def test_stored_reports_come_in_one_compressed_response_and_without_analytics(
    served: ServedPeers, document: dict[str, object], monkeypatch: pytest.MonkeyPatch, has_whole_report: bool
) -> None:
    task = await finish_a_run(served, document)
    view = await served.client.suite_run("run")
    requests: list[transport.ApiRequest] = []
    sizes: list[tuple[int, int]] = []
    send, decompress = transport.Transport._send, transport._decompress

    async def note_request(self: transport.Transport, address: str, passage: Any, request: Any, timeout: float) -> Any:
        if "/suite-runs/" in request.path and not has_whole_report:
            raise NotFound("an earlier release has no such path")
        requests.append(request)
        return await send(self, address, passage, request, timeout)

    def note_sizes(address: str, data: bytes, max_bytes: int) -> bytes:
        body = decompress(address, data, max_bytes)
        sizes.append((len(data), len(body)))
        return body

    monkeypatch.setattr(transport.Transport, "_send", note_request)
    monkeypatch.setattr(transport, "_decompress", note_sizes)
    results = SuiteResults(needs_reports=True)
    await SuiteWatcher(served.client, view, results).fetch_stored_results(is_matrix=False)
    assert (list(results.tasks), list(results.reports), results.reports[task].anomalies) == ([task], [task], None)
    paths = [request.path.removeprefix("/api/v1") for request in requests if "/analytics/" not in request.path]
    assert paths == (["/suite-runs/run/report"] if has_whole_report else [f"/tasks/{task}", f"/tasks/{task}/report"])
    assert [2 * sent < whole for sent, whole in sizes] == [True] * has_whole_report
