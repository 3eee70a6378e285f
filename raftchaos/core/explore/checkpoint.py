"""The checkpoint from which a new leader resumes a search for weak spots.

A *weak spot* is a minimal set of faults that breaks a service. The search looks for such sets with *trials*: requests
that carry a *trial token*, which names the faults to inject. Each statistical test in the search uses up a part of the
*error budget* (`AlphaBudget`), which is the accepted probability of any false finding.

The checkpoint holds the internal state that is not part of the user-visible findings, and is stored compressed in
`Findings.memory`. The outcomes of the previous leader's last trials are unknown. Loading a checkpoint therefore assumes
the worst outcome in every statistical test that was in progress, which keeps the tests valid.
"""

from __future__ import annotations

import zlib
from math import floor, log2
from typing import Final

from msgspec import Struct
from msgspec.msgpack import encode
from msgspec.structs import replace

from raftchaos.core.explore.baseline import Baseline
from raftchaos.core.explore.confirmation import AlphaBudget, PairedTestState
from raftchaos.core.explore.endpoint import EndpointState
from raftchaos.core.explore.evidence import SetEvidence
from raftchaos.core.explore.fault_sets import SearchSpace
from raftchaos.core.explore.global_faults import GlobalFaultState
from raftchaos.model.explore.findings import FaultSet, Findings
from raftchaos.records.record import unpack

_UNLOGGED_TESTS: Final = 4
"""The number of tests that the previous leader may have started after its last checkpoint."""
_ASSUMED_TESTS_IF_UNREADABLE: Final = 100
"""The number of tests that are assumed to have used the error budget if the checkpoint cannot be decoded."""
_MAX_STORED_STREAK: Final = 32
"""The limit on the stored number of consecutive successes of a fault set."""
_COMPRESSION_LEVEL: Final = 1


class ProxyTotals(Struct, array_like=True):
    """The traffic that has arrived at one proxy during the whole search."""

    requests: int = 0
    with_token: int = 0
    """The number of requests that carried a trial token."""
    with_altered_token: int = 0
    """The number of requests whose trial token was altered before it reached this proxy."""
    other_protocols: int = 0
    """The number of exchanges or connections that used a protocol other than HTTP."""
    grpc_calls: int = 0


class _EndpointCheckpoint(Struct, array_like=True):
    name: str
    baseline: Baseline
    routes: dict[str, list[FaultSet]]
    abandoned_tests: list[tuple[FaultSet, int]]
    """For each fault set, the number of its tests that ended without a finding."""
    evidence: list[tuple[FaultSet, SetEvidence]]


class SearchCheckpoint(Struct, array_like=True):
    """The decoded contents of `Findings.memory`."""

    trials_issued: int = 0
    """The number of trials that all leaders together have issued."""
    estimated_failures: float = 0.0
    """The estimated number of requests that faults caused to fail, not counting the confirmed failures."""
    alpha_budget: AlphaBudget | None = None
    global_fault_state: GlobalFaultState | None = None
    tests: list[PairedTestState] = []
    """The tests in progress."""
    suspicious_sets: list[FaultSet] = []
    """The fault sets that are confirmed to cause responses that look like errors but are not defined as failures."""
    proxies: dict[str, ProxyTotals] = {}
    endpoints: list[_EndpointCheckpoint] = []
    injection_counts: dict[int, tuple[int, int]] = {}
    """For each fault, a pair: how often it had an effect, and how many requests with it got a complete response."""


def encode_checkpoint(checkpoint: SearchCheckpoint, endpoints: list[EndpointState], max_bytes: int) -> bytes:
    """Encode a checkpoint together with as much of the endpoints' state as fits into `max_bytes`.

    If the state is too large, the evidence about the fault sets with the fewest trials is dropped first, and then whole
    endpoints are dropped. The tests in progress are always included, even if they exceed the limit.
    """
    trial_cutoff = 0
    while True:
        endpoint_checkpoints = [_checkpoint_endpoint(endpoint, trial_cutoff) for endpoint in endpoints]
        # Call msgspec's `encode` directly, because the project's usual encoder, `pack`, rejects integer keys.
        data = zlib.compress(encode(replace(checkpoint, endpoints=endpoint_checkpoints)), _COMPRESSION_LEVEL)
        if len(data) <= max_bytes or not endpoints:
            return data
        trial_cutoff = 4 * trial_cutoff + 8
        if not any(endpoint.evidence for endpoint in endpoint_checkpoints):
            endpoints = endpoints[: len(endpoints) // 2]


def _checkpoint_endpoint(endpoint: EndpointState, trial_cutoff: int) -> _EndpointCheckpoint:
    """Return an endpoint's checkpoint, with the evidence of the sets that had more than `trial_cutoff` trials."""
    sets = [
        (faults, _compact(evidence))
        for faults, evidence in endpoint.evidence.items()
        if evidence.issued_count > trial_cutoff
    ]
    abandoned_tests = list(endpoint.triage.abandoned_tests.items())
    return _EndpointCheckpoint(endpoint.name, endpoint.baseline, endpoint.call_graph.routes, abandoned_tests, sets)


def _compact(evidence: SetEvidence) -> SetEvidence:
    """Return evidence that compresses well: its e-value is rounded down to a power of two."""
    e_value = 2.0 ** floor(log2(evidence.e_value))
    return replace(
        evidence, e_value=e_value, streak=min(evidence.streak, _MAX_STORED_STREAK), in_flight=0, solo_in_flight=0
    )


def load_checkpoint(findings: Findings, space: SearchSpace) -> tuple[SearchCheckpoint, list[EndpointState]]:
    """Restore the previous leader's state, assuming the worst about the trials that it left unfinished."""
    try:
        checkpoint = (
            unpack(zlib.decompress(findings.memory), SearchCheckpoint) if findings.memory else SearchCheckpoint()
        )
    except (ValueError, zlib.error):
        # The checkpoint was written by another release of raftchaos. Only the weak spots in `findings` are kept.
        checkpoint = SearchCheckpoint(alpha_budget=AlphaBudget(highest_number=_ASSUMED_TESTS_IF_UNREADABLE))
    if checkpoint.alpha_budget is not None:
        checkpoint.alpha_budget = AlphaBudget(highest_number=checkpoint.alpha_budget.highest_number + _UNLOGGED_TESTS)
    for test in checkpoint.tests:
        if not test.statistic.is_significant:
            test.statistic.observe_lost_blocks()
    if checkpoint.global_fault_state is not None and checkpoint.global_fault_state.test is not None:
        # This test examines a global fault, which affects all requests. To account for the unknown outcomes, its
        # e-value (the evidence gathered so far) is halved.
        checkpoint.global_fault_state.test.e_value /= 2
    endpoints = []
    for endpoint_checkpoint in checkpoint.endpoints:
        endpoint = EndpointState(
            endpoint_checkpoint.name, space, endpoint_checkpoint.baseline, endpoint_checkpoint.routes
        )
        endpoint.triage.abandoned_tests = dict(endpoint_checkpoint.abandoned_tests)
        endpoint.evidence = dict(endpoint_checkpoint.evidence)
        for evidence in endpoint.evidence.values():
            evidence.observe(failed=True, threshold=space.hold_threshold)
        endpoint.update_sets()
        endpoints.append(endpoint)
    checkpoint.endpoints = []
    return checkpoint, endpoints
