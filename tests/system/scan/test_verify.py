"""Separate commits that belong together: without a retry, they are only a note, and a finding with `--verify`."""

import subprocess

import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.wording.summary import build_scan_report
from tests.support.live_scans import live_scan
from tests.support.services.data_services.catalog import DataService, data_dependencies, run_sql
from tests.support.services.sample_shops.scans import run_scan

pytestmark = [pytest.mark.servers, pytest.mark.timeout(300)]

TRANSFERS = DataService("separate-commits", "invariant")


def test_verify_decides_what_the_scan_can_only_note(tmp_path):
    port = free_port()
    verify = f"--verify=http://127.0.0.1:{port}/data"
    with data_dependencies(tmp_path) as ports:

        def scan(*options, repaired=False, name=None):
            run_sql(ports, "DELETE FROM entries")
            arguments = TRANSFERS.scan_arguments(tmp_path, ports, repaired=repaired, port=port)
            return run_scan(tmp_path, *options, *arguments, name=name)

        assert [finding.check for finding in scan("--check=unsafe_retry").findings] == ["unsafe_retry"]
        result = scan("--skip-check=unsafe_retry")
        assert not result.findings
        (note,) = build_scan_report(result).matrix.notes
        assert "left behind INSERT entries" in note

        (finding,) = scan(verify, "--check=invariant", name="samples/separate-commits-weak").findings
        assert scan(verify, f"--replay={finding.replay}").has_replayed_finding
        assert not scan(verify, f"--replay={finding.replay}", repaired=True).findings
        assert not scan(verify, repaired=True, name="samples/separate-commits-repaired").findings


@pytest.mark.release
def test_a_saved_verification_that_fails_without_faults_is_an_error(tmp_path):
    config = tmp_path / "scan.yaml"
    config.write_text("verify: sh -c 'echo no such table >&2; exit 3'\ntimeout: 2s\n")
    with data_dependencies(tmp_path) as ports, live_scan() as command:
        command.append(f"--config={config}")
        command += TRANSFERS.scan_arguments(tmp_path, ports, repaired=True)
        process = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert process.returncode == 4
    assert "exited with code 3: no such table" in process.stderr
