"""The attribution of calls to requests."""

from dataclasses import replace

import pytest

from raftchaos.proxy.results.calls import CallKind
from raftchaos.scan.model.profiles import MAX_SENDS, Background, has_enough_samples, learn_profile, needs_another_send
from raftchaos.scan.planning.faults import fault_at
from tests.support.scan_traces import bad, call, in_sequence, sample, sql_transaction, traits

CART = traits("GET /cart")
QUERY = call("postgresql", "SELECT carts")


def learn(sends, idle_calls=()):
    return learn_profile(CART, [sample(calls) for calls in sends], Background(in_sequence(idle_calls), 0.5))


def counts(profile):
    return {distinct.name: distinct.count for distinct in profile.calls}


def test_a_call_that_only_fills_a_cache_is_occasional():
    cached = [call("redis", "GET")]
    profile = learn([[*cached, QUERY], cached, cached, cached])
    assert counts(profile) == {"GET": 1}
    assert profile.dependencies == ("redis",)
    assert profile.may_use("postgresql")


def test_a_fast_poller_is_not_attributed():
    poll = call("redis", "GET", digest="queue")
    profile = learn([[poll, QUERY, poll]] * 4, idle_calls=[poll] * 15)
    assert counts(profile) == {"SELECT carts": 1}
    assert not profile.may_use("redis")


@pytest.mark.parametrize("period", [0.05, 0.13, 0.26, 0.3, 0.4, 0.49])
def test_a_poller_is_not_attributed_even_in_its_worst_phase(period):
    """The idle time has as few of its calls as possible, and each send has as many as possible."""
    window_seconds = 0.5
    idle_seconds = 1.03
    poll = call("redis", "GET", digest="queue")
    calls = [poll] * (int(window_seconds / period) + 1)
    send = replace(sample([*calls, QUERY]), responded_at=0.4, watched_until=window_seconds)
    idle = Background((poll,) * int(idle_seconds / period), idle_seconds)
    assert counts(learn_profile(CART, [send] * 4, idle)) == {"SELECT carts": 1}


def test_a_poller_whose_content_varies_is_recognized_by_its_rate():
    sends = [[call("postgresql", "SELECT jobs", digest=f"send {number}")] for number in range(4)]
    idle_calls = [call("postgresql", "SELECT jobs", digest=f"idle {number}") for number in range(10)]
    assert counts(learn(sends, idle_calls)) == {}


def test_the_content_separates_a_request_from_a_poller_of_the_same_name():
    poll = call("redis", "GET", digest="queue")
    own = call("redis", "GET", digest="cart")
    profile = learn([[poll, own]] * 4, idle_calls=[poll] * 15)
    assert counts(profile) == {"GET": 1}
    assert profile.own_calls([poll, own], Background((poll,))) == (own,)


def committed(*statements, connection=1):
    """Return a transaction whose COMMIT knows the call before it."""
    commit = call("postgresql", "COMMIT", previous_name=statements[-1])
    return sql_transaction(*statements, commit, connection=connection)


POLL = committed("SELECT jobs")
POLLING = Background(in_sequence(POLL * 15), 0.5)


def test_the_calls_without_data_belong_to_whoever_made_the_statements_of_their_transaction():
    order = committed("SAVEPOINT", "INSERT orders", "UPDATE carts")
    calls = [POLL[-1], *POLL, *order[:2], *committed("SELECT jobs", connection=2), *order[2:], *POLL, POLL[0]]

    profile = learn([calls] * 4, POLLING.calls)

    own_calls = profile.own_calls(in_sequence(calls), POLLING)
    assert [each.id for each in own_calls] == [4, 5, 9, 10, 11]
    assert profile.last_calls == own_calls
    assert counts(profile) == {"SAVEPOINT": 1, "INSERT orders": 1, "UPDATE carts": 1, "COMMIT": 1}


def test_a_request_without_a_transaction_gets_no_commit_from_a_poller():
    assert counts(learn([[*POLL, QUERY, *POLL]] * 4, POLLING.calls)) == {"SELECT carts": 1}


def test_a_fault_selects_a_commit_by_a_previous_call_that_the_poller_does_not_have():
    orders = committed("INSERT orders")
    calls = [*committed("INSERT jobs", "SELECT jobs"), *orders, *POLL, *committed("UPDATE carts"), *orders]
    commit = learn([calls] * 4, POLLING.calls).all_calls["postgresql", "COMMIT"]

    assert [fault_at(commit, "reset_peer", {}, number=number).parameters["call"] for number in (1, 2, 3)] == [
        {"name": "COMMIT", "after": "INSERT orders"},
        {"name": "COMMIT", "after": "UPDATE carts"},
        {"name": "COMMIT", "after": "INSERT orders", "number": 2},
    ]


def test_a_call_that_a_slow_poller_also_makes_is_attributed():
    assert counts(learn([[QUERY]] * 4, idle_calls=[QUERY])) == {"SELECT carts": 1}


def test_a_call_that_other_clients_also_cause_is_attributed_if_it_precedes_every_response():
    quick = replace(sample([QUERY]), responded_at=0.005, watched_until=0.2)
    assert counts(learn_profile(CART, [quick] * 4, Background((QUERY,) * 5))) == {"SELECT carts": 1}
    slow = replace(quick, responded_at=0.15)
    assert counts(learn_profile(CART, [slow] * 4, Background((QUERY,) * 5))) == {}


def test_a_slower_request_among_other_clients_is_sent_until_chance_cannot_explain_its_call():
    """With five calls per second, a send of 50 ms contains one with a probability of 0.25, and 0.25**5 < 0.001."""
    traffic = Background((QUERY,) * 5)
    send = replace(sample([QUERY]), responded_at=0.05, watched_until=0.2)
    assert counts(learn_profile(CART, [send] * 4, traffic)) == {}
    assert needs_another_send(CART, [send] * 4, traffic)
    assert not needs_another_send(CART, [send] * 5, traffic)
    assert counts(learn_profile(CART, [send] * 5, traffic)) == {"SELECT carts": 1}


def test_a_request_that_has_met_a_poller_in_its_last_sends_is_sent_until_one_does_not():
    traffic = Background((QUERY,) * 5)
    with_poller = replace(sample([QUERY]), responded_at=0.15, watched_until=0.2)
    alone = replace(with_poller, calls=())
    assert needs_another_send(CART, [with_poller] * 4, traffic)
    assert needs_another_send(CART, [alone] + [with_poller] * 3, traffic)
    assert not needs_another_send(CART, [with_poller] * 4 + [alone], traffic)
    assert not needs_another_send(CART, [with_poller] * 16, traffic)


def test_no_further_send_is_needed_if_it_would_decide_nothing():
    traffic = Background((QUERY,) * 5)
    send = replace(sample([QUERY]), responded_at=0.05, watched_until=0.2)
    assert not needs_another_send(CART, [send] * 4, Background())
    assert not needs_another_send(CART, [replace(send, responded_at=0.2)] * 4, traffic)
    assert not needs_another_send(CART, [send] * 3 + [replace(send, calls=())], traffic)
    assert not needs_another_send(CART, [send] * 3 + [replace(send, outcome=bad())], traffic)
    assert not needs_another_send(traits("import.py"), [send] * 4, traffic)


def test_a_call_after_the_response_is_attributed():
    late = replace(sample([QUERY, call("redis", "SET")]), responded_at=0.0005)
    profile = learn_profile(CART, [late] * 4, Background())
    assert counts(profile) == {"SELECT carts": 1, "SET": 1}
    assert profile.linger_seconds > 0


def test_a_worker_that_races_the_response_does_not_prolong_learning():
    quick = sample([QUERY, call("redis", "HSET")])
    late = replace(quick, responded_at=0.0005)
    waiting = sample([QUERY, call("redis", "HSET"), call("redis", "GET", kind=CallKind.BLOCKING)])
    assert has_enough_samples(CART, [quick, late, quick, waiting])


def test_learning_continues_until_the_sends_agree():
    warm = sample([])
    cold = sample([QUERY])
    assert has_enough_samples(CART, [cold, warm, warm, warm])
    assert not has_enough_samples(CART, [cold, cold, warm, warm])
    assert has_enough_samples(CART, [cold, cold, warm, warm], idle_keys={("postgresql", QUERY.name)})
    assert has_enough_samples(CART, [cold, warm] * (MAX_SENDS // 2))
    assert has_enough_samples(CART, [replace(warm, outcome=bad())])
