"""Tests of the decisions behind `address_change`: which addresses move, and where to."""

from ipaddress import ip_address

import pytest

from raftchaos.common.errors import NotFound, Refused
from raftchaos.common.network.moved_addresses import MOVED_NETWORKS, moved_address
from raftchaos.faults.catalog.address_change import AddressChangeParameters
from raftchaos.faults.discovery.service_dns import Answer, ResolverSettings, parse_resolver_settings
from raftchaos.faults.netstack.dns_messages import AddressRecord, decode_response, encode_query
from raftchaos.faults.network.address_change import plan_moves
from tests.support.host.name_server import respond

PARAMETERS = AddressChangeParameters(service="shop", dependency="db", name="db.test")
DB = ip_address("10.0.0.2")


def answer(*addresses: str, server: str = "10.0.0.53", ttl_seconds: int = 5, offset: int = 40) -> Answer:
    return Answer(ip_address(server), tuple(AddressRecord(ip_address(text), ttl_seconds, offset) for text in addresses))


@pytest.mark.parametrize("text", ["10.0.0.2", "172.17.255.255", "198.18.0.1", "fd00::1", "2001:db8::ffff:1"])
def test_a_new_address_is_reserved_and_leaves_the_checksum_as_it_is(text: str) -> None:
    old = ip_address(text)
    new = moved_address(old)
    assert new is not None
    assert new != old
    assert new in MOVED_NETWORKS[new.version]
    assert int(new) % 0xFFFF == int(old) % 0xFFFF


def test_addresses_with_the_same_checksum_stay_distinct() -> None:
    moves = plan_moves(PARAMETERS, [answer("10.0.0.2", "10.1.0.1")], [DB, ip_address("10.1.0.1")])
    assert len(set(moves.values())) == 2


def test_only_the_addresses_of_the_dependency_move() -> None:
    assert list(plan_moves(PARAMETERS, [answer("10.0.0.9", "10.0.0.2")], [DB, ip_address("10.0.0.3")])) == [DB]
    with pytest.raises(NotFound, match=r"10\.0\.0\.9"):
        plan_moves(PARAMETERS, [answer("10.0.0.9")], [DB])


def test_a_long_ttl_is_refused_unless_it_is_that_of_docker() -> None:
    assert plan_moves(PARAMETERS, [answer("10.0.0.2", server="127.0.0.11", ttl_seconds=600)], [DB])
    with pytest.raises(Refused, match="600 s"):
        plan_moves(PARAMETERS, [answer("10.0.0.2", ttl_seconds=600)], [DB])


def test_an_address_that_no_rule_can_reach_is_refused() -> None:
    with pytest.raises(Refused, match="too many"):
        plan_moves(PARAMETERS, [answer("10.0.0.2", offset=300)], [DB])


@pytest.mark.parametrize(("address", "version"), [("10.0.0.2", 4), ("fd00::2", 6)])
def test_a_response_is_decoded_only_if_it_is_complete(address: str, version: int) -> None:
    query = encode_query(7, "DB.test.", version)
    message = respond(query, address, 30)
    response = decode_response(message)
    assert response is not None
    (record,) = response.records
    assert (response.id, response.name, str(record.address), record.ttl_seconds) == (7, "db.test", address, 30)
    assert message[record.offset :] == record.address.packed
    assert decode_response(query) is None
    assert not any(decode_response(message[:length]) for length in range(len(message)))


def test_the_settings_of_a_resolver_are_read() -> None:
    text = "# made by hand\nnameserver 10.0.0.53 ; main\nnameserver nonsense\nsearch a.test b.test\noptions use-vc\n"
    assert parse_resolver_settings(text) == ResolverSettings((ip_address("10.0.0.53"),), ("a.test", "b.test"), True)
    assert parse_resolver_settings("").servers == (ip_address("127.0.0.1"),)
