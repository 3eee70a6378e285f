"""The names of 0.1.0 in options, accepted findings and replay IDs."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftchaos.common.errors import UsageError
from raftchaos.scan.checks.framework.check import Check, DeploymentCheck
from raftchaos.scan.checks.framework.registry import built_in_checks, select_checks
from raftchaos.scan.model.former_names import FORMER_CHECKS, accepting_entry
from raftchaos.scan.planning import faults, interruptions
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.wording.accepted import parse_accepted
from tests.support.scan_traces import call, profile

ACCEPTED_WITH_0_2_0 = Path(__file__).with_name("accepted-0.2.0.yaml")
RENAME = profile("PUT /name", [call("postgresql", "UPDATE users"), call("redis", "SET")])
READ_BACK = interruptions.read_back(faults.lasting_failures(RENAME, RENAME.calls[1])[0], ("GET /name",))
FINGERPRINTS = {
    "cache_fallback:redis": "cache:redis:no_fallback",
    "crash_retry:POST /pay:unfinished": "unsafe_retry:POST /pay:unfinished:crash",
    "deployment_invariant:restart": "invariant:restart:deployment",
    "leaked_transaction:postgresql": "leak:postgresql:transaction",
    "poisoned_cache:redis:GET /name": "cache:redis:GET /name:poisoned",
    "stale_cache:redis:GET /name": "cache:redis:GET /name:stale",
    "worker_exit:redis": "recovery:redis:worker_exited",
    "worker_stall": "recovery:worker_stalled",
    "worker_stall:redis:silence": "recovery:redis:silence:worker_stalled",
    "worker_subscription:redis": "background:redis:worker_subscription",
}


def names(**options):
    return [check.name for check in select_checks((Check, DeploymentCheck), **options).checks]


@pytest.mark.parametrize("option", ["only", "skip"])
@pytest.mark.parametrize("name", FORMER_CHECKS)
def test_a_former_name_is_an_error_that_gives_the_new_one(name, option):
    successor = FORMER_CHECKS[name].successor
    with pytest.raises(UsageError, match=f"{name} is now part of {successor}"):
        names(**{option: [name]})
    assert successor in [check.name for check in built_in_checks()]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"only": ["unsafe_retry"]}, ["unsafe_retry", "unsafe_retry.crash"]),
        ({"only": ["unsafe_retry"], "skip": ["unsafe_retry.crash"]}, ["unsafe_retry"]),
        ({"only": ["leak"], "skip": ["leak.transaction"]}, ["leak"]),
        ({"only": ["invariant", "timeout"], "skip": ["invariant"]}, ["timeout"]),
        ({"only": ["cache", "timeout"], "skip": ["cache"]}, ["timeout"]),
    ],
)
def test_a_check_runs_with_its_parts_unless_they_are_skipped(options, expected):
    assert names(**options) == expected


@pytest.mark.parametrize("former", FINGERPRINTS)
def test_a_former_fingerprint_is_an_error_that_gives_the_new_one(former):
    with pytest.raises(UsageError, match=r"0\.1\.0 in accepted\.yaml") as error:
        parse_accepted(f"accepted: [{{fingerprint: 'timeout:redis'}}, {{fingerprint: '{former}'}}]", "accepted.yaml")
    assert error.value.hint == f"replace\n  `{former}` with `{FINGERPRINTS[former]}`"


@pytest.mark.parametrize(
    "fingerprint",
    [
        *FINGERPRINTS.values(),
        "timeout:stale_cache",
        "race_condition:POST /orders/*/pay:orders",
        "race_condition:POST /coupons:coupons",  # Its entry has come from 0.1.0, which did not name the damage.
        "wrong_status:postgresql:POST /graphql (Pay)",  # That did not name the operation either.
    ],
)
def test_a_finding_that_was_accepted_with_the_previous_release_keeps_its_entry(fingerprint):
    entries = parse_accepted(ACCEPTED_WITH_0_2_0.read_text(), "accepted.yaml")
    assert accepting_entry(fingerprint, entries) is not None
    assert accepting_entry(f"other_{fingerprint}", entries) is None


def test_a_former_replay_id_is_an_error_that_gives_the_new_check():
    with pytest.raises(UsageError, match="stale_cache is now part of cache"):
        Replay.parse(str(Replay.of("stale_cache", READ_BACK, "PUT /name")))


def test_the_replay_id_of_a_part_can_be_parsed():
    replay = Replay.of("unsafe_retry.crash", READ_BACK, "PUT /name:unfinished:crash")
    assert Replay.parse(str(replay)) == replay
