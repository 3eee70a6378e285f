"""Tests of the cells that a suite gets from its file and from what discovery has seen."""

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from raftchaos.cluster.state.seen_services import SeenServices
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.suite_plan import CellEvent
from raftchaos.experiments.validation.loader import parse_submission, parse_suite
from raftchaos.experiments.validation.suite_plan import suite_document
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.suites.planning.suite_cells import SuiteCell, cell_document, resolve_cell, suite_cells, without_consents
from tests.support.service_maps import APPLICATION, map_of_links, seen_system, service_link
from tests.support.suite_specs import handwritten, listing, suite_with

LINKS = ("shop db", "shop billing", "billing db", "mail smtp")
ALL_CONSENTS = [consent.value for consent in Consent]


def system_of(*links: str) -> SeenServices:
    """Return units with aliases, whose links have lookups and the protocol of PostgreSQL."""
    pairs = map(str.split, links)
    service_map = map_of_links(*(service_link(*pair, protocol="postgresql", host_names=("db.test",)) for pair in pairs))
    services = tuple(replace(each, aliases=(f"{each.name}.service",)) for each in service_map.services)
    return seen_system(replace(service_map, services=services)).services


SEEN = system_of(*LINKS)


def cells(seen: SeenServices = SEEN, **spec: Any) -> dict[str, SuiteCell]:
    suite = suite_with(**{"services": listing(*LINKS), "allow": ALL_CONSENTS, **spec})
    planned = suite_cells(suite, seen, {})
    by_name = {cell.name: cell for cell in planned}
    assert len(by_name) == len(planned)
    return by_name


@pytest.mark.parametrize("name", ["billing", "billing.service"])
def test_nothing_reaches_what_is_in_never(name: str) -> None:
    lost = cells().keys() - cells(never=[name]).keys()
    assert lost == {cell for cell in cells() if "billing" in cell} | {"shop-db-restart", "shop-db-dns-failure"}
    assert not any("dns" in cell for cell in cells(never=[name]) if cell.startswith("shop"))


def test_never_also_stops_a_handwritten_experiment_without_a_cell() -> None:
    experiments = [handwritten("bank", "shop billing.service", None), handwritten("other", "mail smtp", None)]
    assert cells(services={}, experiments=experiments, never=["billing"]).keys() == {"other"}


@pytest.mark.parametrize(
    ("fault", "parameters", "is_excluded"),
    [
        ("packet_reject", {"externalHost": "bank.example"}, True),
        ("packet_reject", {"hosts": ["other.example", "bank.example"]}, True),
        ("packet_reject", {"hosts": "other.example"}, False),
        ("process_restart", {"dependency": "db"}, True),
        ("process_restart", {"dependency": "smtp"}, False),
        ("partition", {"service": "shop"}, True),
        ("partition", {"service": "db"}, True),
        ("partition", {"service": "mail"}, False),
        ("partition", {"service": "shop", "dependency": "db"}, False),
        ("partition", {"dependency": "db"}, True),
        ("dns_failure", {"service": "shop"}, True),
        ("dns_failure", {"service": "db"}, False),
    ],
)
def test_never_stops_a_handwritten_fault_that_breaks_its_connections(
    fault: str, parameters: dict[str, Any], is_excluded: bool
) -> None:
    step = {"name": "fault", "scenario": fault, "durationSeconds": 30, "parameters": parameters}
    spec = {"steps": [step], "safety": {"allow": ["restartDependency"]}}
    experiment = handwritten("mine", "shop db", None) | {"spec": spec}
    assert (
        "mine" not in cells(services={}, experiments=[experiment], never=["billing", "bank.example"])
    ) == is_excluded


@pytest.mark.parametrize(
    ("selector", "expected"),
    [
        ({"service": "shop.service", "dependency": "db.service", "event": "Long-Outage"}, {"shop-db-down"}),
        ({"dependency": "db", "event": "down"}, {"shop-db-down", "billing-db-down"}),
        ({"service": "shop", "dependency": "billing", "event": "DNS fails"}, {"shop-db-dns-failure"}),
        ({"dependency": "smtp", "event": "DNS fails"}, {"mail-smtp-dns-failure"}),
        ({"service": "mail"}, {name for name in cells() if name.startswith("mail")}),
        ({"service": "unknown"}, set()),
    ],
)
def test_skip_and_accepted_select_the_same_cells(selector: dict[str, str], expected: set[str]) -> None:
    assert cells().keys() - cells(skip=[selector]).keys() == expected
    accepted = cells(accepted=[{**selector, "reason": "Known."}])
    assert {name for name, cell in accepted.items() if cell.definition.acceptance == "Known."} == expected


def test_an_unlisted_link_gets_no_fault_not_even_through_dns() -> None:
    assert not [name for name in cells(services=listing("shop db")) if "billing" in name or "dns" in name]


def test_a_link_that_is_added_leaves_the_cell_for_dns_where_it_is() -> None:
    before = cells(system_of("shop db"), services=listing("shop db"))
    after = cells(system_of("shop db", "shop bank"), services=listing("shop db", "shop bank"))
    assert "shop-db-dns-failure" in before.keys() & after.keys()


@pytest.mark.parametrize("text", ["{{ 6 * 7 }}", "a{{{b", "no", "007"])
def test_names_commands_and_urls_stay_text(text: str) -> None:
    url = f"http://shop.example/{text.replace(' ', '')}"
    settings = {"dependencies": [f"{text}x"], "restartCommands": {f"{text}x": f"again '{text}'"}}
    settings |= {"application": {**APPLICATION, "requests": [{"name": "save", "path": "/", "body": text}]}}
    suite = suite_with(services={"shop": settings}, checks=[{"url": url}], allow=["restartDependency"])
    restart = next(cell for cell in suite_cells(suite, SEEN, {}) if cell.definition.fault == "restart")
    for experiment in (resolve_cell(suite, restart), parse_submission(cell_document(restart), "the printed cell")):
        parameters = experiment.steps[0].faults[0].parameters
        assert (parameters["dependency"], parameters["command"]) == (f"{text}x", ["again", text])
        _, check, request = experiment.steady_state
        assert (check.parameters["url"], request.parameters["body"]) == (url, text)


def test_a_check_is_named_by_its_url_and_stays_on_its_node() -> None:
    suite = suite_with(
        services=listing("shop db"),
        allow=ALL_CONSENTS,
        checks=[{"url": "http://ada:secret@127.0.0.1:8080/cart?key=1", "node": "b"}],
    )
    checks = [resolve_cell(suite, cell).steady_state[1] for cell in suite_cells(suite, SEEN, {})]
    assert {(check.name, check.source_nodes.names) for check in checks} == {("check 1 of 127.0.0.1:8080", ("b",))}


def test_a_handwritten_experiment_replaces_its_cell_under_any_name() -> None:
    replaced = cells(experiments=[handwritten("mine", "shop.service db.service", accepted="Mine.")])
    assert replaced.keys() ^ cells().keys() == {"mine", "shop-db-slow"}
    assert (type(replaced["mine"].source), replaced["mine"].definition.acceptance) == (ResolvedOrchestration, "Mine.")


def test_a_service_that_is_listed_under_two_names_gets_each_cell_once() -> None:
    assert cells(services=listing(*LINKS, "mail.service smtp.service")).keys() == cells().keys()


def test_cells_whose_names_would_be_equal_all_run() -> None:
    links = ("a-b c", "a b-c")
    experiments = [handwritten("a-b-c-slow", "mail smtp", None)]
    named = cells(system_of(*links), services=listing(*links), experiments=experiments)
    assert len(named) == 2 * len(cells(system_of(*links), services=listing("a b-c"))) + 1


def test_a_link_that_was_never_seen_gets_the_events_that_need_no_knowledge() -> None:
    expected = {"shop-db-slow", "shop-db-short-outage", "shop-db-down"}
    assert cells({}, services=listing("shop db")).keys() == expected


def test_a_consent_of_one_service_reaches_no_other() -> None:
    services = listing(*LINKS) | {"mail": {"dependencies": "smtp", "allow": "restartService"}}
    planned = cells(services=services, allow=[])
    assert {name for name in planned if "start" in name} == {"mail-smtp-start-during-outage"}
    assert {cell.definition.service for cell in planned.values() if cell.may_restart_service} == {"mail"}


def test_a_failover_can_run_without_its_step_that_needs_a_consent() -> None:
    planned = cells()
    reduced = without_consents(planned["shop-db-failover"])
    assert [step["scenario"] for step in cell_document(reduced)["spec"]["steps"]] == ["dead_connections"]
    assert without_consents(planned["shop-db-errors"]) is without_consents(planned["shop-db-slow"]) is None


NAMES = st.sampled_from(["shop", "db", "billing", "mail", "smtp", "shop.service", "db.service", "10.0.0.9:443"])
CONSENTS = st.lists(st.sampled_from(ALL_CONSENTS), unique=True)
SELECTORS = st.fixed_dictionaries(
    {"reason": st.just("Known.")},
    optional={"service": NAMES, "dependency": NAMES, "event": st.sampled_from([event.value for event in CellEvent])},
).filter(lambda selector: len(selector) > 1)
SERVICES = st.lists(NAMES, min_size=1, max_size=3, unique=True).flatmap(
    lambda dependencies: st.fixed_dictionaries(
        {"dependencies": st.just(dependencies)},
        optional={
            "optional": st.just(dependencies[0]),
            "http": st.just(dependencies[:1]),
            "dnsNames": st.just({dependencies[-1]: "db.example"}),
            "restartCommands": st.just({dependencies[-1]: "again --fast"}),
            "allow": CONSENTS,
            "objectives": st.just(["errors"]),
            "outageSeconds": st.integers(1, 3600),
            "faultSeconds": st.integers(1, 3600),
            "application": st.just(APPLICATION),
            "audit": st.just({"url": "http://shop.example/{record}", "read": "/done"}),
        },
    )
)
SPECS = st.fixed_dictionaries(
    {"services": st.dictionaries(NAMES, SERVICES, min_size=1, max_size=2)},
    optional={
        "description": st.just("Staging"),
        "schedule": st.sampled_from(["0 3 * * *", {"cron": "0 3 * * MON", "timeZone": "Europe/Berlin"}]),
        "windowSeconds": st.sampled_from([7200, 90.5]),
        "maxResultAgeDays": st.integers(1, 99),
        "allow": CONSENTS,
        "checks": st.just([{"url": "http://shop.example/cart"}, {"url": "http://localhost/", "node": "a"}]),
        "outageSeconds": st.integers(1, 3600),
        "never": st.lists(NAMES, max_size=1),
        "skip": st.lists(SELECTORS, max_size=2),
        "accepted": st.lists(SELECTORS, max_size=2),
    },
)


@settings(derandomize=True, max_examples=60, deadline=None)
@given(SPECS)
def test_the_document_of_a_saved_suite_saves_the_same_suite(spec: dict[str, Any]) -> None:
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosSuite", "metadata": {"name": "chaos"}, "spec": spec}
    saved = parse_suite(document, "file")
    assert parse_suite(suite_document(saved), "document") == saved


@settings(derandomize=True, max_examples=30, deadline=None)
@given(SPECS)
def test_every_cell_is_a_valid_experiment_that_spares_what_is_in_never(spec: dict[str, Any]) -> None:
    suite = suite_with(**spec)
    protected = {name.removesuffix(".service") for name in suite.plan.never}
    for cell in suite_cells(suite, SEEN, {}):
        experiment = resolve_cell(suite, cell)
        assert parse_submission(cell_document(cell), cell.name).steps == experiment.steps
        faults = [fault for step in experiment.steps for fault in step.faults]
        assert protected.isdisjoint(
            name for fault in faults for name in (fault.common.service, fault.common.dependency)
        )
