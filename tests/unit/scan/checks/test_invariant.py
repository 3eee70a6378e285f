"""The invariant check, and the command of `--verify`."""

import pytest

from raftchaos.scan.checks import invariant
from raftchaos.scan.history.deviations import ALREADY_BROKEN, Verification
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.planning import faults
from raftchaos.scan.procedures.verify import Verifier
from tests.support.scan_traces import (
    bad,
    call,
    good,
    judged,
    profile,
)

ORDER = profile("POST /orders", [call("postgresql", "INSERT orders")])


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        (good(), good(), None),
        (good(), bad(500), invariant.InvariantBroken(bad(500), bad(), False)),
        (bad(500), bad(500), ALREADY_BROKEN),
    ],
)
def test_only_the_trial_that_breaks_the_invariant_is_blamed(before, after, expected):
    history = History(faults.outage(ORDER, ["postgresql"]), bad(), 0.1, True, verification=Verification(before, after))
    assert judged(invariant.CHECK, ORDER, history) == expected


async def test_an_invariant_may_be_restored_in_the_background(tmp_path):
    fails_once = ("sh", "-c", 'test -e "$0" || { touch "$0"; exit 1; }', str(tmp_path / "restored"))
    assert (await Verifier(fails_once, 60.0).verify()).after.is_good


async def test_the_output_of_a_failed_command_stays_out_of_the_result():
    verifier = Verifier(("sh", "-c", "echo private >&2; exit 3"), 0.0)
    assert (await verifier.verify()).after == Outcome(OutcomeKind.EXIT_CODE, exit_code=3)
    assert verifier.error_line == "private"


async def test_a_missing_command_fails(tmp_path):
    assert not (await Verifier((str(tmp_path / "missing"),), 0.0).verify()).after.is_good


async def test_a_verification_that_keeps_hanging_is_given_up(monkeypatch):
    verifier = Verifier(("true",), 0.0)
    with monkeypatch.context() as patch:
        patch.setattr("raftchaos.scan.procedures.verify._TIMEOUT_SECONDS", 0.0)
        await verifier.verify()
        await verifier.verify()
    assert (await verifier.verify()).gap.code == "not_verified"
