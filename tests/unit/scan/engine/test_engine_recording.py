"""A recording gives the same judgments as its live scan."""

import contextlib
from pathlib import Path

from raftchaos.scan.checks.framework.check import Check, Judgment, Weakness
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.engine.engine import Engine
from raftchaos.scan.history.requests import History
from raftchaos.scan.recording.entries import ScanOptions
from raftchaos.scan.recording.files import Recorder, read_recording
from raftchaos.scan.workloads.requests import RequestWorkload, Service
from tests.support.scan_recordings.judgments import judge_recording
from tests.support.scanned_services import SETTINGS, Dependencies, Endpoint, FragileService, fingerprints

CHECKS = ("recovery", "unsafe_retry", "wrong_status")


class WatchedWorkload(RequestWorkload):
    """A workload that also lists its judgments."""

    judgments: list[tuple[str, bytes, Judgment]]

    def judge(self, check: Check, history: History) -> Judgment:
        judgment = super().judge(check, history)
        self.judgments.append((check.name, history.trial.key, judgment or history.gap))
        return judgment


async def test_each_live_judgment_is_made_again_from_the_recording(dependencies: Dependencies, tmp_path: Path) -> None:
    async def order() -> int:
        return 200 if await dependencies.call("b") or await dependencies.call("b") else 404

    service = FragileService(dependencies)
    endpoints = [Endpoint("GET /stock", service.handle), Endpoint("POST /orders", order, writes=True)]
    file = tmp_path / "shop.scan.xz"
    with contextlib.closing(Recorder(file)) as recorder:
        recorder.add(ScanOptions(settings=SETTINGS, only_checks=CHECKS))
        workload = WatchedWorkload(dependencies, Service(endpoints, service), SETTINGS, on_observation=recorder.add)
        workload.judgments = []
        checks = select_checks(Check, only=CHECKS).checks
        result = await Engine(workload, checks, SETTINGS.budget_seconds, on_history=recorder.add).run()

    scan = judge_recording(read_recording(file))

    judgments = [(each.check.name, each.trial.key, each.judgment) for each in scan.judgments]
    assert [judgment for judgment in workload.judgments if judgment not in judgments] == []
    assert {name for name, _, judgment in judgments if isinstance(judgment, Weakness)} >= {"recovery", "wrong_status"}
    assert {finding.fingerprint for finding in scan.findings()} == fingerprints(result)
    assert scan.knowledge.profiles == workload._knowledge.profiles
    assert scan.knowledge.baselines["POST /orders"].runs
