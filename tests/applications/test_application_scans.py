"""Scans of real applications end with a verdict, report the known weaknesses, and replay each finding.

Most findings have no independent truth, so a person must confirm them. `-rP` shows each scan's output, and the reports
are kept in `build/applications`.
"""

from collections.abc import Sequence

import pytest

from tests.applications.application import REPETITION_CHECKS, Application, FlowApplication
from tests.applications.catalog import FLOW_APPLICATIONS, REPETITION_APPLICATIONS, SCANNED_APPLICATIONS
from tests.applications.processes import scratch_processes
from tests.applications.scan import PreparedApplication, check_findings
from tests.support.paths import REPOSITORY_ROOT

pytestmark = [pytest.mark.servers, pytest.mark.timeout(2 * 3600)]  # Each scan and replay has a limit of its own.

REPORTS = REPOSITORY_ROOT / "build" / "applications"

# The release tier has a flow in PHP and in Python, single requests in Node.js, a service in Go, one with a worker, and
# one before and after its fix. The other applications are in the soak tier.
RELEASE_FULL_SCANS = ("davical", "oscar", "parse-server")
RELEASE_REPETITION_SCANS = ("gitea", "pretix-confirm", "oscar", "djstripe-old", "djstripe-new")


def cases(applications: Sequence[Application | FlowApplication], release_names: Sequence[str]) -> list[object]:
    """Return a case for each application, with the marker `soak` on those that are not named."""
    assert set(release_names) <= {application.name for application in applications}
    return [
        pytest.param(
            application, id=application.name, marks=[] if application.name in release_names else [pytest.mark.soak]
        )
        for application in applications
    ]


def check_scan(application: Application | FlowApplication, group: str, options: Sequence[str], replays: bool) -> None:
    """Scan an application, and assert that the scan reports its known weaknesses and that each finding replays."""
    with scratch_processes(application.name) as processes:
        prepared = PreparedApplication(application, processes, options)
        name = f"{group}/{application.name}"
        findings = prepared.scan(name, REPORTS / "reports" / f"{name}.json").findings
        if isinstance(application, FlowApplication):
            check_findings(application, findings)
        if replays:
            for finding in findings:
                prepared.replay(finding)


@pytest.mark.parametrize("application", cases([*FLOW_APPLICATIONS, *SCANNED_APPLICATIONS], RELEASE_FULL_SCANS))
def test_a_scan_with_all_checks(application: Application | FlowApplication, replays_findings: bool) -> None:
    check_scan(application, "applications", [], replays_findings)


@pytest.mark.parametrize("application", cases(REPETITION_APPLICATIONS, RELEASE_REPETITION_SCANS))
def test_a_scan_with_repeated_requests(application: FlowApplication, replays_findings: bool) -> None:
    """Run only the checks that send a request twice, or that delay or abort its transactions."""
    options = [f"--check={name}" for name in REPETITION_CHECKS]
    check_scan(application, "repetitions", options, replays_findings)
