"""Finds the transactions that the service has rolled back when the scan released their held call.

A library may limit the time of a transaction, but not that of a call. It then rolls back only once the held reply has
come, and the rest of the request may run as if it had not.

Held calls overlap, so their trace cannot be attributed to requests. But the transaction of a held call can be followed
on its connection. This module only selects the transactions that deserve a trial alone, and finds no weakness itself.
"""

from raftchaos.scan.history.effects import normal_transactions
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.writes import transactions
from raftchaos.scan.model.profiles import RequestProfile, call_key
from raftchaos.scan.model.transactions import Transaction, split_transactions
from raftchaos.scan.planning.paths import faulted_call


def expired_transaction(history: History, profile: RequestProfile) -> Transaction | None:
    """Return the transaction of a normal run that the service has rolled back after the release, if there is one."""
    if history.release is None:
        return None
    held_ids = {call.id for call in history.reported_calls[-1:]}
    for transaction in split_transactions(history.release.calls):
        is_rolled_back = not transaction.is_open and transaction.commit is None
        if is_rolled_back and any(call.id in held_ids for call in transaction.calls):
            usual_call = faulted_call(history.trial, profile)
            return next((usual for usual in normal_transactions(profile) if usual_call in usual.calls), None)
    return None


def doubtful_transaction(history: History, profile: RequestProfile) -> Transaction | None:
    """Return the expired transaction if its request has succeeded all the same, or has stored a part of its writes."""
    expired = expired_transaction(history, profile)
    if history.release is None or expired is None:
        return None
    if history.release.outcome.is_good:
        return expired
    expired_keys = set(map(call_key, expired.writes))
    normal_commits = [sorted(map(call_key, usual.writes)) for usual in normal_transactions(profile)]
    for _, writes in transactions(history.release.calls):
        keys = sorted(map(call_key, writes))
        if keys and expired_keys.issuperset(keys) and keys not in normal_commits:
            return expired
    return None
