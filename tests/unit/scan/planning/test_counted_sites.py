"""The sites for which the reasons without a trial count."""

from dataclasses import replace

import pytest

from raftchaos.scan.model.cases import Gap, Site
from raftchaos.scan.model.profiles import DistinctCall, Occurrence
from raftchaos.scan.planning.counted_sites import counted_site_of_exemption
from raftchaos.scan.results.sites import SiteKind
from tests.support.scan_traces import call, profile


@pytest.mark.parametrize(
    ("own_call", "unattributed_call", "kind"),
    [
        ("SELECT orders", "UPDATE jobs", SiteKind.COMMIT_POINT),
        ("SELECT orders", "SELECT jobs", SiteKind.CALL),
        ("INSERT orders", "UPDATE jobs", SiteKind.CALL),
    ],
)
def test_a_write_that_may_be_background_work_is_a_commit_point_if_the_request_has_no_other(
    own_call: str, unattributed_call: str, kind: SiteKind
) -> None:
    other = DistinctCall(call("postgresql", unattributed_call), occurrence=Occurrence.UNCERTAIN)
    order = replace(profile("POST /order", [call("postgresql", own_call)]), other_calls=(other,))

    assert counted_site_of_exemption(Site(order.name, *other.key), Gap.UNATTRIBUTED_CALL, order).kind is kind
