"""Tests with `promtool` that the rules are valid, and that each alert fires in its case but not in a similar one."""

import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
import yaml

from tests.support.requirements import require_programs

SHIPPED = Path(__file__).parents[3] / "deploy" / "prometheus"
RULES = sorted((SHIPPED / "rules").glob("*.yml"))


@pytest.fixture
def promtool() -> Callable[..., str]:
    """Return a function that runs `promtool`, asserts that it succeeds and returns its output."""
    require_programs("promtool")

    def run(*arguments: str) -> str:
        process = subprocess.run(["promtool", *arguments], capture_output=True, text=True, timeout=280)
        assert process.returncode == 0, process.stdout + process.stderr
        return process.stdout

    return run


def test_the_rules_are_valid(promtool: Callable[..., str]) -> None:
    promtool("check", "rules", *map(str, RULES))


def test_the_configuration_for_kubernetes_is_valid(promtool: Callable[..., str], tmp_path: Path) -> None:
    """Service discovery is left out, because Debian's Prometheus is built without it."""
    settings = yaml.safe_load((SHIPPED / "raftchaos-kubernetes.yml").read_text())
    discoveries = [discovery for job in settings["scrape_configs"] for discovery in job.pop("kubernetes_sd_configs")]
    assert {discovery["role"] for discovery in discoveries} == {"pod"}
    (tmp_path / "prometheus.yml").write_text(yaml.safe_dump(settings))
    promtool("check", "config", "--syntax-only", str(tmp_path / "prometheus.yml"))


def test_the_alertmanager_example_pages_for_critical_alerts() -> None:
    require_programs("amtool")
    rules = yaml.safe_load((SHIPPED / "rules" / "raftchaos-alerts.yml").read_text())
    severities = {rule["labels"]["severity"] for group in rules["groups"] for rule in group["rules"]}
    routes = {severity: _amtool("config", "routes", "test", f"severity={severity}") for severity in severities}
    assert routes == {"critical": "pager", "warning": "chat"}


def _amtool(*arguments: str) -> str:
    command = ["amtool", *arguments, "--config.file", str(SHIPPED / "raftchaos-alertmanager.yml")]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=True).stdout.strip()


def test_each_alert_fires_in_its_case_only(promtool: Callable[..., str]) -> None:
    promtool("test", "rules", str(SHIPPED / "tests" / "raftchaos-alerts.yml"))
    rules = yaml.safe_load((SHIPPED / "rules" / "raftchaos-alerts.yml").read_text())
    alerts = {rule["alert"] for group in rules["groups"] for rule in group["rules"]}
    tests = yaml.safe_load((SHIPPED / "tests" / "raftchaos-alerts.yml").read_text())["tests"]
    cases = [case for test in tests for case in test["alert_rule_test"]]
    assert {case["alertname"] for case in cases if case["exp_alerts"]} == alerts
    assert {test["alert_rule_test"][0]["alertname"] for test in tests if _silent(test)} == alerts


def _silent(test: dict[str, list[dict[str, object]]]) -> bool:
    return not any(case["exp_alerts"] for case in test["alert_rule_test"])
