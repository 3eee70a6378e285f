"""Tests of how a step learns the destinations of its task's probes."""

import hashlib

from raftchaos.common.records.record import pack
from raftchaos.faults.spec.resolved import ResolvedFault, ResolvedStep
from raftchaos.faults.spec.verdict_traffic import Destination, find_verdict_traffic
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ResolvedLoad, ResolvedProbe


def test_monitoring_is_told_from_the_service() -> None:
    probes = [
        ResolvedProbe("errors", "prometheus", {"url": "https://metrics.example"}, {}),
        ResolvedProbe("port", "tcp", {"address": "[fd00::1]:5432"}, {}),
        ResolvedProbe("file", "file", {"path": "/run/ready"}, {}),
    ]
    traffic = find_verdict_traffic(
        probes, [ResolvedLoad("cart", LoadParameters(url="http://shop.example/cart?id=1", requests_per_second=1))]
    )
    assert traffic.monitoring == (Destination("metrics.example", 443, ""),)
    assert traffic.service == (Destination("fd00::1", 5432), Destination("shop.example", 80, "/cart"))


def test_a_step_keeps_the_encoding_on_which_stored_digests_depend() -> None:
    encoded = pack(ResolvedStep("c", "p", (ResolvedFault("p", {}),), 10.0))
    assert hashlib.md5(encoded, usedforsecurity=False).hexdigest() == "5780d6e84bfed8c8d8ad47cdc64e7e00"
