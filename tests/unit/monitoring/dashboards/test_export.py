"""Tests of the files that `raftchaos dashboards export` writes."""

import json
import os
import re
import stat
from pathlib import Path

import pytest
import yaml
from setuptools import Distribution

from raftchaos.cli.main import main
from raftchaos.common.errors import UsageError
from raftchaos.common.system.generated_files import text_digest
from raftchaos.monitoring.dashboards.export import (
    BUNDLE_DIRECTORY,
    DEFAULT_RUNBOOKS_URL,
    bundled_files,
    export,
    exported_files,
    exported_runbooks,
)
from raftchaos.monitoring.dashboards.prometheus_job import SCRAPE_INTERVAL
from tests.support.doc_pages import read_page

PROJECT = Path(__file__).parents[4]


def test_all_dashboards_and_monitoring_files_are_exported(tmp_path: Path) -> None:
    exported = {file.relative_to(tmp_path) for file in export(exported_files(tmp_path))}
    expected = {file.relative_to(PROJECT / "grafana") for file in (PROJECT / "grafana" / "dashboards").glob("*.json")}
    expected |= {
        file.relative_to(PROJECT / "grafana") for file in (PROJECT / "grafana" / "provisioning").rglob("*.yaml")
    }
    expected |= {file.relative_to(PROJECT / "deploy") for file in (PROJECT / "deploy" / "prometheus").rglob("*.yml")}
    assert exported == expected
    for file in exported:
        text = (tmp_path / file).read_text()
        assert json.loads(text) if file.suffix == ".json" else yaml.safe_load(text)


def test_the_runbook_url_is_configurable(tmp_path: Path) -> None:
    url = "https://wiki.example/runbooks/"
    assert main(["dashboards", "export", str(tmp_path), "--no-job", "--runbooks", url]) == 0
    alerts = (tmp_path / "prometheus" / "rules" / "raftchaos-alerts.yml").read_text()
    assert f"runbook_url: {url}#raftchaosnoleader\n" in alerts
    assert not [file for file in tmp_path.rglob("*.*") if file.is_file() and DEFAULT_RUNBOOKS_URL in file.read_text()]


@pytest.mark.parametrize(
    "address", ['https://wiki/"runbooks', "https://wiki/a b", "https://wiki/\n", "wiki/runbooks", ""]
)
def test_an_address_that_would_break_the_files_is_refused(tmp_path: Path, address: str) -> None:
    with pytest.raises(UsageError, match="expected one that begins with https://"):
        export(exported_files(tmp_path), address)
    assert not list(tmp_path.iterdir())


def test_a_wheel_contains_all_bundled_files(monkeypatch: pytest.MonkeyPatch) -> None:
    """The bundled files are among the package data that setuptools puts into a wheel."""
    monkeypatch.chdir(PROJECT)
    distribution = Distribution({"name": "raftchaos"})
    distribution.parse_config_files(["setup.cfg"], ignore_option_errors=True)
    command = distribution.get_command_obj("build_py")
    command.ensure_finalized()
    (files,) = (names for package, *_, names in command.data_files if package == "raftchaos.monitoring.dashboards")
    expected = [*bundled_files(), BUNDLE_DIRECTORY / "digests-0.4.0.json"]
    assert sorted(files) == sorted(str(file.relative_to(BUNDLE_DIRECTORY)) for file in expected)


def test_exported_files_do_not_conflict_with_existing_ones() -> None:
    """Copying the files into a folder that is in use overwrites nothing. Grafana allows only one default source."""
    assert all(file.name.startswith("raftchaos") for file in bundled_files())
    (file,) = (BUNDLE_DIRECTORY / "provisioning" / "datasources").iterdir()
    (source,) = yaml.safe_load(file.read_text())["datasources"]
    assert (source["name"], source.get("isDefault", False)) == ("raftchaos", False)


def test_grafana_knows_how_often_the_peers_are_scraped() -> None:
    """Otherwise Grafana assumes 15 s, and computes rates over a minute or more."""
    (source,) = yaml.safe_load((PROJECT / "grafana/provisioning/datasources/raftchaos.yaml").read_text())["datasources"]
    kubernetes = yaml.safe_load((PROJECT / "deploy/prometheus/raftchaos-kubernetes.yml").read_text())
    assert source["jsonData"]["timeInterval"] == kubernetes["global"]["scrape_interval"] == SCRAPE_INTERVAL


def test_grafana_finds_the_dashboards_where_they_were_exported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    export(exported_files(Path("a, b: c")))
    (provider,) = yaml.safe_load(Path("a, b: c/provisioning/dashboards/raftchaos.yaml").read_text())["providers"]
    assert provider["options"]["path"] == str(tmp_path / "a, b: c" / "dashboards")


def test_other_users_can_read_the_files_despite_a_strict_umask(tmp_path: Path) -> None:
    previous_umask = os.umask(0o077)
    try:
        export(exported_files(tmp_path / "new" / "monitoring"))
    finally:
        os.umask(previous_umask)
    modes = {stat.filemode(path.stat().st_mode) for path in tmp_path.rglob("*")}
    assert modes == {"drwxr-xr-x", "-rw-r--r--"}


def test_an_unwritable_folder_is_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "prometheus").write_text("in the way")
    assert main(["dashboards", "export", str(tmp_path), "--no-job"]) == 2
    assert "cannot be written" in capsys.readouterr().err


def test_every_alert_has_a_runbook_a_severity_and_a_summary() -> None:
    rules = yaml.safe_load((PROJECT / "deploy" / "prometheus" / "rules" / "raftchaos-alerts.yml").read_text())
    alerts = [rule for group in rules["groups"] for rule in group["rules"]]
    for alert in alerts:
        assert alert["annotations"]["runbook_url"] == f"{DEFAULT_RUNBOOKS_URL}#{alert['alert'].lower()}"
    assert all(alert["labels"]["severity"] in ("critical", "warning") for alert in alerts)
    assert all(alert["annotations"]["summary"].endswith(".") for alert in alerts)
    sections = re.findall(r"^## (.*)\n\n(\S+)", read_page("guides/runbooks"), re.MULTILINE)
    assert dict(sections) == {alert["alert"]: f"**{alert['labels']['severity'].title()}.**" for alert in alerts}


def test_an_edited_file_outlasts_every_export(tmp_path: Path) -> None:
    export(exported_files(tmp_path))
    receivers = tmp_path / "prometheus" / "raftchaos-alertmanager.yml"
    original = receivers.read_text()
    receivers.write_text(original + "# mine\n")
    for _ in range(2):
        generated = exported_files(tmp_path)
        export(generated, "https://wiki.example/runbooks")
        (kept,) = generated.kept
        assert (receivers.read_text(), Path(kept.new_version).read_text()) == (original + "# mine\n", original)


@pytest.mark.parametrize("link", ["runbooks.md#raftchaosnoleader", "runbooks/no-leader.md"])
def test_the_runbooks_of_an_earlier_release_are_found(tmp_path: Path, link: str) -> None:
    export(exported_files(tmp_path))
    assert exported_runbooks(tmp_path) is None
    (tmp_path / "prometheus/rules/raftchaos-alerts.yml").write_text(f"runbook_url: https://wiki.example/{link}\n")
    assert exported_runbooks(tmp_path) == "https://wiki.example/runbooks.md"


def test_the_unedited_files_of_0_4_0_are_replaced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    released, edited = "dashboards/raftchaos-overview.json", "dashboards/raftchaos-analytics.json"
    digests_file = tmp_path / "digests.json"
    digest = text_digest("see https://raftchaos.example/docs/guides/runbooks")
    digests_file.write_text(json.dumps(dict.fromkeys((released, edited), digest)))
    monkeypatch.setattr("raftchaos.monitoring.dashboards.export._RELEASED_DIGESTS_FILE", digests_file)
    (tmp_path / "dashboards").mkdir()
    (tmp_path / released).write_text("see https://wiki.example")
    (tmp_path / edited).write_text("see https://wiki.example, and call Ann")
    generated = exported_files(tmp_path)
    export(generated, "https://wiki.example")
    assert [kept.file for kept in generated.kept] == [str(tmp_path / edited)]
    assert "panels" in json.loads((tmp_path / released).read_text())
