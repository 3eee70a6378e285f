"""Tests of tokens, CAs and revoked certificates in the replicated state, and of callers of commands."""

from typing import Any

import msgpack
import pytest

from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine import snapshot
from raftchaos.cluster.state_machine.invariants import check
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common import limits
from raftchaos.common.errors import HostEnvironmentError, UsageError
from raftchaos.common.events import Event, EventType
from raftchaos.common.identity.callers import CERTIFICATE, SOCKET, TOKEN, Caller
from raftchaos.common.records.record import to_plain
from raftchaos.experiments.reasons.execution import SubmitterTokenRevoked
from raftchaos.experiments.schedules import Schedule, ScheduleTiming
from raftchaos.raft.replicated_log import CommittedEntry
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step

FIRST_ID = "1" * 16
SECOND_ID = "2" * 16
THIRD_ID = "3" * 16
OLD = "a" * 64
NEW = "b" * 64
NEWER = "c" * 64
ROOT = Caller("root", "admin", "", SOCKET)


def apply_command(driver: StateMachineDriver, command: c.Command, caller: Caller | None = None) -> dict[str, Any]:
    """Append a command from the given caller to the log, apply it, and check the invariants."""
    index = len(driver.log) + 1
    entry = CommittedEntry(index, driver.term, f"test:1:{index}", driver.now_ms, c.encode(command, caller))
    driver.log.append(entry)
    result = driver.machine.apply(entry)
    assert check(driver.state) == []
    return result


def ci_caller(credential: str, key: str = FIRST_ID) -> Caller:
    return Caller("ci", "operator", "10.0.0.1", f"{credential}:{key}")


def create_token(key: str = FIRST_ID, name: str = "ci", role: str = "operator", seconds: float = 60.0) -> c.CreateToken:
    return c.CreateToken(key, name, role, bytes(32), seconds)


# ---- callers


def test_a_command_carries_its_caller() -> None:
    data = c.encode(c.DrainNode("n1", True), ROOT)
    assert c.decode_with_caller(data) == (c.DrainNode("n1", True), ROOT)
    assert c.decode_with_caller(c.encode(c.DrainNode("n1", True))) == (c.DrainNode("n1", True), None)
    assert [ci_caller(credential).token for credential in (TOKEN, CERTIFICATE)] == [FIRST_ID, FIRST_ID]
    assert not ROOT.token
    assert not Caller("n1", "admin", "10.0.0.1", CERTIFICATE).token


@pytest.mark.parametrize("caller", [7, [], ["a", "admin", ""], ["a", "admin", "", 1], ["x" * 400, "admin", "", ""]])
def test_a_malformed_caller_is_refused(caller: Any) -> None:
    with pytest.raises(UsageError):
        c.decode_with_caller(msgpack.packb([c.VERSION, "drainNode", {"name": "n1", "drained": True}, caller]))


def test_an_unknown_role_stops_the_peer_before_its_state_diverges() -> None:
    machine = ReplicatedState()
    data = msgpack.packb([c.VERSION, "resume", {"halts": []}, to_plain(Caller("a", "auditor", "", "socket"))])
    assert not machine.apply(CommittedEntry(1, 1, "a:1:1", 0, data))["ok"]
    assert machine.applied_index == 0
    assert "'auditor'" in machine.incompatibility_reason


def test_events_name_their_caller() -> None:
    driver = StateMachineDriver(2)
    events = list[Event]()
    driver.machine.events.subscribe(events.append)
    assert apply_command(driver, c.DrainNode("n1", True), ROOT)["ok"]
    assert apply_command(driver, c.DrainNode("n1", False))["ok"]
    assert [event.data.get("by") for event in events] == [to_plain(ROOT), None]


# ---- API tokens


def test_a_token_is_given_and_revoked() -> None:
    driver = StateMachineDriver(1)
    events = list[Event]()
    driver.machine.events.subscribe(events.append)
    assert apply_command(driver, create_token(), ROOT) == {"ok": True, "expires": driver.now_ms + 60_000}
    stored = driver.state.access.tokens[FIRST_ID]
    assert (stored.name, stored.role, stored.created_by) == ("ci", "operator", "root")
    assert apply_command(driver, create_token(SECOND_ID))["code"] == "conflict"
    assert apply_command(driver, c.RevokeToken("ci"))["id"] == FIRST_ID
    assert apply_command(driver, c.RevokeToken("ci"))["code"] == "not-found"
    assert apply_command(driver, create_token(SECOND_ID))["ok"]
    assert apply_command(driver, c.RevokeToken(SECOND_ID))["ok"]
    kinds = [event.type for event in events]
    assert kinds == [EventType.TOKEN_CREATED, EventType.TOKEN_REVOKED] * 2
    assert all(bytes(32) not in event.data.values() for event in events)


@pytest.mark.parametrize(
    "command",
    [
        create_token(role="open"),
        create_token(role="root"),
        create_token(name="A b"),
        create_token(key="x"),
        create_token(seconds=0),
        create_token(seconds=limits.MAX_TOKEN_LIFETIME + 1),
        c.CreateToken(FIRST_ID, "ci", "viewer", b"short", 60),
        c.CreateJoinToken(FIRST_ID, b"short", 60, False),
    ],
)
def test_a_bad_token_is_refused(command: c.Command) -> None:
    assert apply_command(StateMachineDriver(1), command)["code"] == "usage"


@pytest.mark.parametrize("credential", [TOKEN, CERTIFICATE])
def test_commands_with_a_revoked_or_expired_token_are_refused(credential: str) -> None:
    driver = StateMachineDriver(2)
    assert apply_command(driver, create_token())["ok"]
    assert apply_command(driver, c.SubmitTask("t", orchestration()), ci_caller(credential))["ok"]
    assert apply_command(driver, c.RevokeToken("ci"), ROOT)["ok"]
    assert apply_command(driver, c.CancelTask("t"), ci_caller(credential))["code"] == "unauthenticated"
    assert apply_command(driver, create_token(SECOND_ID, seconds=1))["ok"]
    driver.now_ms += 1_000
    assert apply_command(driver, c.CancelTask("t"), ci_caller(credential, SECOND_ID))["code"] == "unauthenticated"
    assert "t" in driver.state.tasks


@pytest.mark.parametrize("scheduled", [False, True])
def test_revoking_a_token_cancels_only_the_tasks_that_it_submitted(scheduled: bool) -> None:
    driver = StateMachineDriver(2)
    assert apply_command(driver, create_token())["ok"]
    assert apply_command(driver, create_token(SECOND_ID, "grace"))["ok"]
    assert apply_command(
        driver, c.SubmitTask("other", orchestration()), Caller("grace", "operator", "", f"{TOKEN}:{SECOND_ID}")
    )["ok"]
    if scheduled:
        due = driver.now_ms + 1
        assert apply_command(
            driver, c.SaveSchedule(Schedule("s", orchestration(), ScheduleTiming(), next_due_ms=due)), ci_caller(TOKEN)
        )["ok"]
        task = apply_command(driver, c.FireSchedule(driver.term, "s", due, due + 1, orchestration()))["task"]
    else:
        task = apply_command(
            driver, c.SubmitTask("t", orchestration(steps=(step("late", delay_before_seconds=9.0),))), ci_caller(TOKEN)
        )["task"]
    driver.plan()
    assert apply_command(driver, c.RevokeToken("ci"), ROOT)["ok"]
    assert apply_command(driver, create_token(THIRD_ID))["ok"]  # The new token has the same name.
    ended = driver.finish(task)
    assert (ended.status, ended.explanation.reasons) == ("cancelled", (SubmitterTokenRevoked("ci"),))
    assert driver.finish("other").status == "completed"


def test_a_halt_is_accepted_even_if_the_token_of_its_caller_is_no_longer_valid() -> None:
    driver = StateMachineDriver(1)
    assert apply_command(driver, c.Halt("h", "enough", "n1"), ci_caller(TOKEN))["ok"]
    assert "h" in driver.state.halts
    assert apply_command(driver, c.Resume(["h"]), ci_caller(TOKEN))["code"] == "unauthenticated"


def test_expired_tokens_do_not_count_toward_the_limit() -> None:
    driver = StateMachineDriver(1)
    for index in range(limits.MAX_API_TOKENS):
        assert apply_command(driver, create_token(f"{index:016}", f"t{index}", seconds=1))["ok"]
    assert apply_command(driver, create_token("f" * 16, "one-more"))["code"] == "refused"
    driver.now_ms += 1_001
    assert apply_command(driver, create_token("f" * 16, "one-more"))["ok"]


def test_a_clock_that_is_ahead_for_a_while_deletes_no_token() -> None:
    driver = StateMachineDriver(1)
    correct_ms = StateMachineDriver(1).now_ms
    for command in (create_token(), c.CreateJoinToken(SECOND_ID, bytes(32), 60, False)):
        assert apply_command(driver, command)["ok"]
    driver.now_ms = correct_ms + 40 * 86_400_000
    assert apply_command(driver, create_token(THIRD_ID, "other"))["ok"]
    # A user replaces the token, which seems to have expired.
    assert apply_command(driver, create_token("4" * 16))["ok"]
    assert apply_command(driver, c.CreateJoinToken("5" * 16, bytes(32), 60, False))["ok"]
    assert apply_command(driver, c.DrainNode("n1", True), ci_caller(TOKEN))["code"] == "unauthenticated"
    driver.now_ms = correct_ms
    assert apply_command(driver, c.DrainNode("n1", True), ci_caller(TOKEN))["ok"]
    assert apply_command(driver, c.SpendJoinToken(SECOND_ID, "m1", "d1"))["ok"]
    assert apply_command(driver, c.RevokeToken("ci"))["id"] == "4" * 16
    assert set(driver.state.access.tokens) == {THIRD_ID}


def test_a_clock_jump_does_not_evict_valid_join_tokens() -> None:
    driver = StateMachineDriver(1)
    correct_ms = StateMachineDriver(1).now_ms
    for index in range(limits.MAX_JOIN_TOKENS):
        assert apply_command(driver, c.CreateJoinToken(f"{index:016}", bytes(32), 1, False))["ok"]
    driver.now_ms = correct_ms + 1_001
    valid_ids = {f"{index:016}" for index in range(100, 100 + limits.MAX_JOIN_TOKENS)}
    for key in sorted(valid_ids):
        assert apply_command(driver, c.CreateJoinToken(key, bytes(32), 60, False))["ok"]
    driver.now_ms = correct_ms + 40 * 86_400_000
    for index in range(200, 200 + limits.MAX_JOIN_TOKENS):
        assert apply_command(driver, c.CreateJoinToken(f"{index:016}", bytes(32), 60, False))["ok"]
    assert valid_ids <= set(driver.state.access.join_tokens)


# ---- join tokens


def test_a_single_use_join_token_is_bound_to_the_first_peer_that_uses_it() -> None:
    driver = StateMachineDriver(1)
    assert apply_command(driver, c.CreateJoinToken(FIRST_ID, bytes(32), 60, True))["ok"]
    assert apply_command(driver, c.SpendJoinToken(FIRST_ID, "n2", "d2"))["ok"]
    assert apply_command(driver, c.SpendJoinToken(FIRST_ID, "n2", "d2"))["ok"]  # the same peer asks again
    again = apply_command(driver, c.SpendJoinToken(FIRST_ID, "n3", "d3"))
    assert again["code"] == "unauthenticated"
    assert "n2 has used it" in again["error"]
    assert apply_command(driver, c.SpendJoinToken(FIRST_ID, "n3", "d2"))["code"] == "unauthenticated"


def test_a_reusable_join_token_expires_by_the_log_clock() -> None:
    driver = StateMachineDriver(1)
    assert apply_command(driver, c.CreateJoinToken(FIRST_ID, bytes(32), 60, False))["ok"]
    for index in range(3):
        assert apply_command(driver, c.SpendJoinToken(FIRST_ID, f"m{index}", f"d{index}"))["ok"]
    driver.now_ms += 60_000
    assert "has expired" in apply_command(driver, c.SpendJoinToken(FIRST_ID, "m9", "d9"))["error"]
    assert apply_command(driver, c.CreateJoinToken(SECOND_ID, bytes(32), 60, False))["ok"]
    assert apply_command(driver, c.RevokeToken(SECOND_ID))["ok"]
    assert "revoked" in apply_command(driver, c.SpendJoinToken(SECOND_ID, "m9", "d9"))["error"]


def admission(name: str = "n9", directory: str = "d9", key: str = OLD) -> c.AdmitNode:
    return c.AdmitNode(name, directory, "127.0.0.1:1", "127.0.0.1:2", key)


def test_a_node_is_recognized_by_the_key_with_which_it_was_admitted() -> None:
    driver = StateMachineDriver(1)
    assert apply_command(driver, c.TrustAuthority(OLD, "old"))["ok"]
    assert apply_command(driver, admission())["ok"]
    assert apply_command(driver, admission())["existing"]
    assert apply_command(driver, c.RegisterNode("n9", 1, "d9", "127.0.0.1:1", "127.0.0.1:2"))["ok"]
    assert apply_command(driver, c.ReportIdentity("n9", 1, [OLD], OLD))["ok"]
    for other in (NEW, ""):
        assert apply_command(driver, admission(key=other))["code"] == "conflict"
    # The node n1 founded the cluster, so no peer may join under its name.
    assert apply_command(driver, admission("n1", "dir-n1"))["code"] == "conflict"
    assert apply_command(driver, admission())["existing"]
    assert apply_command(driver, admission("n8", key="short"))["code"] == "usage"


def test_the_data_directory_of_a_removed_node_is_not_admitted_again() -> None:
    driver = StateMachineDriver(1)
    assert apply_command(driver, admission())["ok"]
    assert apply_command(driver, c.RemoveNode("n9"))["ok"]
    assert "was removed" in apply_command(driver, admission())["error"]
    assert apply_command(driver, admission(directory="d10", key=NEW))["ok"]


# ---- removed nodes


def test_a_removed_node_is_revoked_in_the_same_entry() -> None:
    driver = StateMachineDriver(2)
    assert apply_command(driver, c.RemoveNode("n2"))["ok"]
    assert set(driver.state.access.revoked_directories) == {"dir-n2"}


def test_a_removed_node_stays_revoked_whatever_the_clock_says(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_REVOKED_DIRECTORIES", 2)
    driver = StateMachineDriver(4)
    assert apply_command(driver, c.RemoveNode("n4"))["ok"]
    driver.now_ms += 400 * 86_400_000
    assert apply_command(driver, c.RemoveNode("n3"))["ok"]
    assert set(driver.state.access.revoked_directories) == {"dir-n3", "dir-n4"}
    driver.now_ms -= 800 * 86_400_000
    assert apply_command(driver, c.RemoveNode("n2"))["ok"]
    # The oldest entry is evicted.
    assert set(driver.state.access.revoked_directories) == {"dir-n2", "dir-n3"}


# ---- CAs


def trusted(driver: StateMachineDriver) -> list[str]:
    return list(driver.state.access.authorities)


def test_a_ca_is_replaced_only_after_all_nodes_trust_and_use_the_new_one() -> None:
    driver = StateMachineDriver(2)
    assert apply_command(driver, c.TrustAuthority(OLD, "old", replaces_all=True))["ok"]
    assert apply_command(driver, c.CreateJoinToken(FIRST_ID, bytes(32), 60, False))["ok"]
    for name in ("n1", "n2"):
        assert apply_command(driver, c.ReportIdentity(name, 1, [OLD], OLD))["ok"]
    assert apply_command(driver, c.TrustAuthority(NEW, "new"))["ok"]
    assert driver.state.access.signer == OLD
    assert apply_command(driver, c.ReportIdentity("n1", 1, [OLD, NEW], OLD))["ok"]
    assert "n2" in apply_command(driver, c.SignWith(NEW))["error"]
    assert apply_command(driver, c.ReportIdentity("n2", 1, [OLD, NEW], OLD))["ok"]
    assert apply_command(driver, c.SignWith(NEW))["ok"]
    assert not driver.state.access.join_tokens  # they hold the fingerprint of the old one
    assert apply_command(driver, c.DropAuthority(OLD))["code"] == "refused"
    assert apply_command(driver, c.DropAuthority(NEW))["code"] == "refused"
    for name in ("n1", "n2"):
        assert apply_command(driver, c.ReportIdentity(name, 1, [OLD, NEW], NEW))["ok"]
    assert apply_command(driver, c.DropAuthority(OLD))["ok"]
    assert (trusted(driver), driver.state.access.signer) == ([NEW], NEW)


def test_the_first_ca_keeps_earlier_join_tokens_and_identities() -> None:
    driver = StateMachineDriver(1)
    assert apply_command(driver, c.CreateJoinToken(FIRST_ID, bytes(32), 60, False))["ok"]
    assert apply_command(driver, admission())["ok"]
    assert apply_command(driver, c.TrustAuthority(OLD, "old", replaces_all=True))["ok"]
    assert set(driver.state.access.join_tokens) == {FIRST_ID}
    assert driver.state.access.identities["n9"].key_hash == OLD
    assert apply_command(driver, c.TrustAuthority(NEW, "new", replaces_all=True))["ok"]
    assert not driver.state.access.join_tokens
    assert not driver.state.access.identities


def test_a_rotation_can_be_restarted_only_until_the_new_ca_signs() -> None:
    driver = StateMachineDriver(1)
    assert apply_command(driver, c.TrustAuthority(OLD, "old", replaces_all=True))["ok"]
    assert apply_command(driver, c.TrustAuthority(NEW, "new"))["ok"]
    assert apply_command(driver, c.TrustAuthority(NEW, "new"))["existing"]
    assert apply_command(driver, c.TrustAuthority(NEWER, "newer"))["ok"]
    assert trusted(driver) == [OLD, NEWER]
    assert apply_command(driver, c.ReportIdentity("n1", 1, [OLD, NEWER], OLD))["ok"]
    assert apply_command(driver, c.SignWith(NEWER))["ok"]
    assert apply_command(driver, c.TrustAuthority(NEW, "new"))["code"] == "conflict"


def test_only_the_current_incarnation_may_report_its_identity() -> None:
    driver = StateMachineDriver(1)
    assert apply_command(driver, c.TrustAuthority(OLD, "old"))["ok"]
    assert apply_command(driver, c.ReportIdentity("n1", 9, [OLD], OLD))["code"] == "not-found"
    assert apply_command(driver, c.ReportIdentity("n1", 1, [OLD, NEW], NEW))["ok"]
    identity = driver.state.access.identities["n1"]
    assert (identity.trusted_fingerprints, identity.issuer) == ((OLD,), "")


# ---- snapshots


def cluster_with_access_state() -> StateMachineDriver:
    driver = StateMachineDriver(2)
    for command in (
        create_token(),
        c.TrustAuthority(OLD, "old", replaces_all=True),
        c.CreateJoinToken(SECOND_ID, bytes(32), 60, True),
        c.SpendJoinToken(SECOND_ID, "n9", "d9"),
        c.ReportIdentity("n1", 1, [OLD], OLD),
        c.RemoveNode("n2"),
    ):
        assert apply_command(driver, command, ROOT)["ok"]
    return driver


def test_a_snapshot_contains_the_access_state() -> None:
    driver = cluster_with_access_state()
    other = ReplicatedState()
    other.restore(driver.machine.snapshot())
    assert other.state == driver.state
    assert other.state_hash() == driver.machine.state_hash()


def test_a_snapshot_of_a_later_release_ends_this_peer() -> None:
    parts = msgpack.unpackb(StateMachineDriver(1).machine.snapshot())
    parts[1] += 1
    with pytest.raises(HostEnvironmentError, match="version") as caught:
        ReplicatedState().restore(msgpack.packb(parts))
    assert "upgrade this peer" in caught.value.hint


def test_a_snapshot_with_an_untrusted_signer_is_refused() -> None:
    parts = msgpack.unpackb(cluster_with_access_state().machine.snapshot())
    next(part for part in parts if isinstance(part, dict) and "signer" in part)["signer"] = NEW
    with pytest.raises(ValueError, match="signing CA"):
        snapshot.unpack(msgpack.packb(parts))
