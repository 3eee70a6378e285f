"""Tests of the fault parameters that are read without the catalog, and of their encoding for the proxy process."""

import pytest
from msgspec import convert

from raftchaos.common.records.record import pack, unpack
from raftchaos.common.schema.fault_type import Every, Pulse
from raftchaos.common.schema.validator import parse_model_or_raise
from raftchaos.faults.parameters.common_parameters import CommonParameters
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.proxy.catalog import PROXY_FAULTS, proxy_fault_type
from raftchaos.proxy.spec.proxy_spec import encode_for_proxy


def test_common_parameters_of_an_unknown_fault_type_are_typed() -> None:
    parameters = {
        "proxy": ["web", "db"],
        "service": "shop",
        "externalHost": "api.example.com",
        "match": {"path": ["/cart"]},
        "pulse": {"activeSeconds": 1, "dormantSeconds": 2},
        "every": {"seconds": 3},
        "color": "red",
    }
    assert ResolvedFault("from_a_plugin", parameters).common == CommonParameters(
        proxies=("web", "db"),
        service="shop",
        dependency=None,
        external_host="api.example.com",
        match={"path": ["/cart"]},
        call=None,
        pulse=Pulse(active_seconds=1, dormant_seconds=2),
        every=Every(seconds=3),
    )


def test_a_single_proxy_name_is_not_split_into_characters() -> None:
    assert CommonParameters.decode({"proxy": "web"}).proxies == ("web",)


def test_a_plugin_may_use_the_common_names_for_other_values() -> None:
    parameters = {"proxy": 8080, "externalHost": 3, "match": True, "pulse": "fast", "every": [1]}
    assert CommonParameters.decode(parameters) == CommonParameters.decode({})


def test_reading_common_parameters_changes_neither_equality_nor_the_stored_form() -> None:
    fault = ResolvedFault("latency", {"proxy": ["web"]})
    stored = pack(fault)
    assert fault.common.proxies == ("web",)
    assert pack(fault) == stored
    assert unpack(stored, ResolvedFault) == fault


@pytest.mark.parametrize("fault_type", PROXY_FAULTS)
def test_the_proxy_process_decodes_the_parameters_that_were_accepted(fault_type: str) -> None:
    entry = proxy_fault_type(fault_type)
    accepted = parse_model_or_raise(entry.parameters, entry.example)
    on_node = parse_model_or_raise(entry.parameters, accepted.to_document())
    assert convert(encode_for_proxy(on_node), entry.parameters) == accepted
