"""Writes the files that users keep in their own repositories.

`chaos` has the suite of `init --all`, and the folder of `init --service`, in which a user has then edited one
experiment, accepted the failure of another, and deleted a third. `accepted.yaml` is a scan's file of accepted findings.
`expected.json` says what both hold.
"""

import json
from pathlib import Path
from typing import Any

import msgspec
import pytest
import yaml
from msgspec.structs import replace

from raftchaos.cli.main import main
from raftchaos.cli.scan.files import write_accepted
from raftchaos.experiments.validation.cell import ACCEPTED_ANNOTATION
from raftchaos.scan.wording.accepted import with_findings
from tests.support.init_projects import Cluster
from tests.support.scan_recordings import corpus
from tests.support.scan_recordings.judgments import judge_recording


def write_project_files(target: Path) -> None:
    """Write the files to a new folder."""
    target.mkdir()
    expected = {**_write_experiments(target / "chaos"), "acceptedFindings": _write_accepted(target / "accepted.yaml")}
    (target / "expected.json").write_text(json.dumps(expected, indent=2, sort_keys=True) + "\n")


def _write_experiments(folder: Path) -> dict[str, Any]:
    # A real discovery would list the services of the machine that runs this.
    with pytest.MonkeyPatch.context() as monkeypatch:
        Cluster(["shop cache"]).serve(monkeypatch)
        assert main(["init", str(folder), "--all", "--optional", "shop=cache", "--allow", "restartService"]) == 0
        options = ["--optional", "cache", "--allow", "restartService"]
        assert main(["init", str(folder / "shop"), "--service", "shop", *options]) == 0
    edited, accepted, deleted, *untouched = sorted(folder.glob("shop/experiments/*.yaml"))
    edited.write_text(edited.read_text() + "# Ask the shop's team before you run this.\n")
    acceptance = "No timeout yet."
    heading = "  annotations:\n"
    accepted.write_text(accepted.read_text().replace(heading, f"{heading}    {ACCEPTED_ANNOTATION}: {acceptance}\n"))
    names = {file: yaml.safe_load(file.read_text())["metadata"]["name"] for file in (edited, accepted, *untouched)}
    deleted.unlink()
    return {
        "acceptances": {name: acceptance if file == accepted else None for file, name in names.items()},
        "userChanges": {edited.name: "edited", deleted.name: "deleted"},
    }


def _write_accepted(file: Path) -> list[dict[str, Any]]:
    findings = judge_recording(corpus.read("shops/python-weak")).findings()
    entries = sorted(with_findings([], findings), key=lambda entry: entry.fingerprint)
    entries[0] = replace(entries[0], reason="The fix is planned.")
    write_accepted(file, entries)
    return msgspec.to_builtins(entries)
