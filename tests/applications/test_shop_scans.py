"""Acceptance tests of `raftchaos scan`: it reports the planted weaknesses of the sample shops, and nothing else."""

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from raftchaos.common.verdict import Verdict
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.wording.summary import build_scan_report
from tests.support.requirements import require
from tests.support.services.sample_shops.catalog import SHOPS, SampleShop
from tests.support.services.sample_shops.deployment import JARS, running_dependencies, shop_command
from tests.support.services.sample_shops.scans import find_mistakes, run_scan

pytestmark = [pytest.mark.servers, pytest.mark.timeout(3600)]  # Each scan and replay has a limit of its own.

CHECKS_THAT_MAY_NEED_NO_TRIAL = ("duplicate_write", "latency_amplification")
"""An idempotent write cannot be duplicated, and a request with few calls cannot amplify latency."""


@dataclass(frozen=True)
class Deployment:
    """A shop with running dependencies."""

    shop: SampleShop
    ports: dict[str, int]
    folder: Path

    def scan(
        self, *options: str, repaired: bool, name: str | None = None, may_stay_broken: Collection[str] = ()
    ) -> ScanResult:
        """Scan all requests of the shop, which the scan starts."""
        command = shop_command(self.shop.language, self.ports, repaired=repaired)
        urls = command.url_options(self.shop.requests)
        return run_scan(
            self.folder, *options, *urls, "--", *command.arguments, name=name, may_stay_broken=may_stay_broken
        )


@pytest.fixture(params=[name if name == "python" else pytest.param(name, marks=pytest.mark.release) for name in SHOPS])
def deployment(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Deployment]:
    if request.param == "java":
        require(all(map(Path.exists, JARS)), "the packages libpostgresql-jdbc-java and libhikaricp-java")
    with running_dependencies(tmp_path) as ports:
        yield Deployment(SHOPS[request.param], ports, tmp_path)


def test_a_weak_shop_has_exactly_the_planted_findings(deployment: Deployment, replays_findings: bool) -> None:
    shop = deployment.shop

    result = deployment.scan(repaired=False, name=f"shops/{shop.language}-weak")

    assert find_mistakes(result, shop.weaknesses) == []
    if replays_findings:
        broken = [weakness.request for weakness in shop.weaknesses if weakness.check == "recovery" and weakness.request]
        for finding in result.findings:
            replay = f"--replay={finding.replay}"
            replayed = deployment.scan(replay, repaired=False, may_stay_broken=broken)
            assert [each.fingerprint for each in replayed.findings] == [finding.fingerprint]
            assert not deployment.scan(replay, repaired=True).findings


def test_a_repaired_shop_has_no_finding(deployment: Deployment) -> None:
    shop = deployment.shop

    result = deployment.scan(repaired=True, name=f"shops/{shop.language}-repaired")

    assert find_mistakes(result, ()) == []
    assert build_scan_report(result).verdict is Verdict.PASSED
    # The absence of findings counts only if the scan has tried the checks that the weak version fails.
    expected = {
        (weakness.check, weakness.request)
        for weakness in shop.weaknesses
        if weakness.request and weakness.check not in CHECKS_THAT_MAY_NEED_NO_TRIAL
    }
    assert expected <= {(entry.check, entry.site.request) for entry in result.passed}
