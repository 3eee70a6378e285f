"""Tests of how secrets are concealed in the names that proxies take from their traffic."""

import pytest

from raftchaos.measurements.traffic_bucket import TrafficBucket, decode_totals
from raftchaos.node.observation.public_traffic import PublicTraffic
from raftchaos.proxy.runtime.aggregator import TrafficAggregator

STARTED_AT = 1_000


class Proxies:
    """The statistics of a proxy process, and their public form."""

    def __init__(self, *secrets: str) -> None:
        self.aggregator = TrafficAggregator()
        self.public = PublicTraffic(lambda: self.aggregator.traffic, STARTED_AT)
        self.public.hide(secrets)

    def second(self, *targets: str, at: int = STARTED_AT) -> bytes:
        """Count a request to each target, and return the public bucket."""
        for target in targets:
            self.aggregator.counters_for("web").record_request_line(
                f"GET {target}".encode(), 404, 0.01, is_affected=True
            )
        return self.public.bucket(self.aggregator.close_second(at, {}).encode())


@pytest.mark.parametrize(
    ("secret", "target", "name"),
    [
        ("plum", "/hooks/plum", "GET /hooks/***"),
        ("plum", "/hooks/for-PLUM.json", "GET /hooks/for-***.json"),
        ("plum%20tree", "/plum%20tree", "GET /***"),
        ("plum/42/tree?x=1", "/a/plum/42/tree?x=1", "GET /a/***"),
        ("http://shop/plum/42", "/plum/42/items", "GET ***/items"),
        ("plumtree", "/a" * 59 + "/plumtree", "GET " + "/a" * 59 + "/***"),
        ("123456", "/orders/123456", "GET /orders/{id}"),
        ("orders-key", "/orders", "GET /orders"),
    ],
)
def test_a_secret_is_concealed_however_the_endpoint_spells_it(secret: str, target: str, name: str) -> None:
    proxies = Proxies(secret)
    bucket = proxies.second(target)
    assert TrafficBucket.decode(bucket).counts["endpoint"] == {name: (1, 0)}
    assert b"plum" not in bucket.lower()
    assert proxies.public.totals().affected_by_endpoint == {name: 1}


def test_endpoints_that_get_the_same_name_are_added_up() -> None:
    bucket = Proxies("plum", "pear").second("/plum", "/pear", "/cart")
    totals = decode_totals(bucket, "GET /***")
    assert (totals.requests, totals.answered, totals.statuses.client_errors) == (2, 2, 2)
    assert decode_totals(bucket).answered == 3
    assert TrafficBucket.decode(bucket).endpoints_by_proxy == {"web": ["GET /***", "GET /cart"]}


def test_an_operation_is_concealed_but_not_the_name_of_a_proxy() -> None:
    proxies = Proxies("plum")
    counters = proxies.aggregator.counters_for("plum")
    counters.record_operation("select plum_orders", 0.01, failed=False)
    counters.record_opaque_exchange("tcp", 0.01, failed=False)
    bucket = TrafficBucket.decode(proxies.second())
    assert list(bucket.counts["endpoint"]) == ["TCP plum"]
    for (operation,) in (bucket.operations, proxies.public.totals().operations):
        assert (operation.proxy, operation.name) == ("plum", "select ***_orders")


def test_a_total_stays_concealed_when_its_secret_is_forgotten() -> None:
    proxies = Proxies("plum")
    proxies.second("/plum")
    proxies.public.hide(["pear"])
    assert proxies.public.totals().affected_by_endpoint == {"GET /***": 1}


def test_a_bucket_from_before_the_start_keeps_its_counts_but_no_names() -> None:
    proxies = Proxies()
    bucket = proxies.second("/plum", at=STARTED_AT - 1)
    assert b"plum" not in bucket
    assert decode_totals(bucket).answered == 1
    assert b"GET /cart" in proxies.second("/cart")
    assert b"GET /cart" in proxies.second("/cart", at=STARTED_AT - 60), "the clock was set back"
