"""The parts of checks, such as `unsafe_retry.crash`, in options and replay IDs."""

import pytest

from raftchaos.scan.checks.framework.check import Check, DeploymentCheck
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.planning import faults, interruptions
from raftchaos.scan.results.replay_id import Replay
from tests.support.scan_traces import call, profile

RENAME = profile("PUT /name", [call("postgresql", "UPDATE users"), call("redis", "SET")])
READ_BACK = interruptions.read_back(faults.lasting_failures(RENAME, RENAME.calls[1])[0], ("GET /name",))


def names(**options):
    return [check.name for check in select_checks((Check, DeploymentCheck), **options).checks]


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


def test_the_replay_id_of_a_part_can_be_parsed():
    replay = Replay.of("unsafe_retry.crash", READ_BACK, "PUT /name:unfinished:crash")
    assert Replay.parse(str(replay)) == replay
