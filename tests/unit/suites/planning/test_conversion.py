"""Tests of conversions that the command's own tests cannot set up with the files that `init --service` writes now."""

from pathlib import Path

from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.experiments.suite_plan import CellSelector
from raftchaos.experiments.suites import SystemPart
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.suites.planning.conversion import Conversion, EarlierSuite, convert
from raftchaos.suites.planning.generated_folder import (
    GeneratedExperiment,
    GeneratedFolder,
    GeneratedService,
    KnownParts,
)
from raftchaos.suites.planning.service_experiments import plan_experiments
from tests.support.service_maps import NOW_MS, map_of_links, plan_of, resolved_experiments, seen_system, service_link


def convert_shop(suite_consents: set[Consent]) -> Conversion:
    """Convert the files of `init --all --allow restartService`, of which only those that restart have the consent."""
    service_map = map_of_links("shop db")
    plan = plan_of(service_map, "shop", allow=(Consent.RESTART_SERVICE,))
    files = [GeneratedExperiment(Path(each.file_name), *each, is_unedited=True) for each in plan_experiments(plan)]
    service = GeneratedService("shop", Path("shop"), files, deleted_names=frozenset(), set_aside=frozenset())
    earlier = EarlierSuite(list(resolved_experiments(plan).values()), suite_consents, {})
    return convert(GeneratedFolder([service], [], None), earlier, seen_system(service_map), NOW_MS)


def test_a_planned_restart_does_not_allow_every_cell_to_restart_its_service() -> None:
    conversion = convert_shop(set())
    assert [settings.allow for settings in conversion.services] == [()]
    assert conversion.kept_files == [Path("9-shop-db-start-during-outage.yaml")]
    assert convert_shop({Consent.RESTART_SERVICE}).kept_files == []


def test_a_deleted_link_to_an_address_stays_deleted_although_another_service_knows_its_name() -> None:
    addresses = (TcpAddress("10.0.0.8", 443),)
    links = [("shop", "bank.example:443"), ("mail", "10.0.0.8:443")]
    system = seen_system(map_of_links(*(service_link(*link, addresses=addresses) for link in links)))
    known = KnownParts(settled=[SystemPart("mail", "10.0.0.8:443")], refused=[])
    conversion = convert(GeneratedFolder([], [], known), EarlierSuite([], set(), {}), system, NOW_MS)
    assert conversion.skip == [CellSelector("mail", "10.0.0.8:443")]
