"""Tests of how the `alert` probe reads rules, including those of Grafana and Thanos, in the forms of their sources."""

from typing import Any

import msgspec
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from raftchaos.measurements.probe_failures import (
    AlertFiring,
    AlertRuleBroken,
    AlertRuleMissing,
    NoMatchingAlertRule,
    PartialMonitoringResponse,
    ProbeFailure,
)
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.metrics.responses import RuleGroups
from raftchaos.probes.runtime.ipc import ProbeResult
from raftchaos.probes.runtime.runner import create_prober, run_probe_once
from raftchaos.probes.spec.resolved import ResolvedProbe

PAGE = {"severity": "page"}
BY_NAME = {"names": ["Errors"]}
BY_LABEL = {"labels": PAGE}
FIRING = AlertFiring("Errors", '{severity="page"}')


def rule(state: str | None = None, **fields: Any) -> dict[str, Any]:
    alerts = {"alerts": [{"labels": {"alertname": "Errors", **PAGE}, "state": state}]} if state else {}
    return {"type": "alerting", "name": "Errors", "query": "errors > 0", "labels": PAGE, **alerts, **fields}


async def check(selection: dict[str, Any], rules: list[dict[str, Any]], **fields: Any) -> ProbeResult:
    async def respond(_: web.BaseRequest) -> web.Response:
        groups = [{"interval": 10, "rules": rules}]
        return web.json_response({"status": "success", "data": {"groups": groups}, **fields})

    async with RawTestServer(respond) as server:
        parameters = {"url": f"http://127.0.0.1:{server.port}", **selection}
        probe = ResolvedProbe("a", "alert", parameters, {}, timeout_seconds=30.0)
        return await run_probe_once("", probe, create_prober(probe, ProbePolicy()))


@pytest.mark.parametrize("state", ["firing", "Alerting", "Alerting (NoData)", "Recovering"])
async def test_a_firing_alert_fails_the_probe(state: str) -> None:
    assert (await check(BY_NAME, [rule(state)])).failure == FIRING
    assert (await check(BY_LABEL, [rule(state)], warnings=["a ruler is down"])).failure == FIRING


@pytest.mark.parametrize(
    ("quiet_rule", "is_evidence"),
    [
        (rule(), True),
        (rule("Normal"), True),
        (rule("Normal (NoData)"), True),
        (rule(labels=None), True),
        (rule(labels={"severity": "{{ $labels.level }}"}), True),
        (rule("pending"), False),
        (rule("Pending (Error)"), False),
        (rule(health="unknown"), False),
    ],
)
async def test_silence_is_evidence_once_no_alert_is_on_its_way(quiet_rule: dict[str, Any], is_evidence: bool) -> None:
    result = await check(BY_LABEL, [quiet_rule])
    assert (result.failure, result.metric_reading is not None) == (None, is_evidence)


@pytest.mark.parametrize(
    ("selection", "rules", "failure"),
    [
        ({"names": ["Errors", "Erors"]}, [rule()], AlertRuleMissing(("Erors",))),
        (BY_NAME, [rule(isPaused=True)], AlertRuleMissing(("Errors",))),
        (BY_LABEL, [], NoMatchingAlertRule('{severity="page"}', 0)),
        (BY_LABEL, [rule(type="recording")], NoMatchingAlertRule('{severity="page"}', 0)),
        (BY_LABEL, [rule(labels={"severity": "info"})], NoMatchingAlertRule('{severity="page"}', 1)),
        ({**BY_NAME, "labels": {"severity": "info"}}, [rule("firing")], NoMatchingAlertRule('{severity="info"}', 1)),
        ({"labels": {"alertname": "Erors"}}, [rule()], NoMatchingAlertRule("", 1)),
        (BY_NAME, [rule(health="err", lastError="too many")], AlertRuleBroken("Errors", "too many")),
        (BY_LABEL, [rule("Error", health="error", lastError="timeout")], AlertRuleBroken("Errors", "timeout")),
        (BY_LABEL, [rule("NoData", health="nodata")], AlertRuleBroken("Errors", "nodata")),
        (BY_LABEL, [rule(), rule(name="Other", labels=None, health="err")], None),
    ],
)
async def test_silence_proves_nothing_without_a_working_rule(
    selection: dict[str, Any], rules: list[dict[str, Any]], failure: ProbeFailure | None
) -> None:
    assert (await check(selection, rules)).failure == failure


async def test_silence_in_a_part_of_the_rules_proves_nothing() -> None:
    result = await check(BY_NAME, [rule()], warnings=["a ruler is down"])
    assert result.failure == PartialMonitoringResponse("a ruler is down")


@pytest.mark.parametrize(
    ("group", "seconds"),
    [
        ({"rules": [rule()]}, 0),
        ({"rules": [rule()], "sourceTenants": None}, 60),
        ({"rules": [rule(datasourceType="prometheus")]}, 40),
        ({"rules": [rule(datasourceType="prometheus")], "eval_delay": 45}, 55),
    ],
)
def test_mimir_and_vmalert_evaluate_their_rules_for_the_past(group: dict[str, Any], seconds: float) -> None:
    groups = msgspec.convert({"groups": [{"interval": 10, **group}]}, RuleGroups)
    assert [found.evaluation_lag(alerting_rule) for found, alerting_rule in groups.of_type("alerting")] == [seconds]
