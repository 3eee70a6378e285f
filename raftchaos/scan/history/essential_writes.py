"""Tells the writes that may be the purpose of a request from those that services lose on purpose.

A write that is not essential makes its case *not tested*, and never lets it pass.
"""

from http import HTTPStatus
from typing import Final

from raftchaos.proxy.results.calls import Call, CallProtocol
from raftchaos.scan.history.classifier import Classifier
from raftchaos.scan.history.writes import surely_writes
from raftchaos.scan.model.profiles import RequestProfile, UsualWrite
from raftchaos.scan.model.protocols import traits_of

_REDIS_STORING_COMMANDS: Final = frozenset({"HSET", "HMSET", "SADD", "ZADD"})
"""The commands that add to a collection. The others, such as SET, DEL and INCR, mostly serve caches and rate limits."""


def is_live_notification(write: Call) -> bool:
    """Return whether a write is a message that only the present subscribers get, so that it may always be lost."""
    return write.protocol is CallProtocol.REDIS and write.name.upper().endswith("PUBLISH")


def essential_writes(profile: RequestProfile, classifier: Classifier) -> list[UsualWrite]:
    """Return the writes of a request's usual effect that could be its purpose."""
    writes = [
        write
        for write in profile.effect
        if _shows_purpose(write.example, profile) and not classifier.classify(write.example, profile).role.may_be_lost
    ]
    # Beside any other store, Redis is taken to be a cache, unless it gets a job.
    stores = {write.example.protocol for write in profile.effect if surely_writes(write.example, profile)}
    if stores != {CallProtocol.REDIS}:
        return [each for each in writes if each.example.protocol is not CallProtocol.REDIS or each.example.is_message]
    return writes


def _shows_purpose(write: Call, profile: RequestProfile) -> bool:
    if not surely_writes(write, profile) or is_live_notification(write):
        return False
    if profile.is_batch_job:  # A batch job may only read and report, so the call must show that it stores data.
        return traits_of(write.protocol).is_database or write.is_message or write.status == HTTPStatus.CREATED
    if write.protocol is CallProtocol.REDIS and not write.is_message:
        is_stored = write.name.upper() in _REDIS_STORING_COMMANDS or profile.outcome.status == HTTPStatus.CREATED
        return profile.writes and is_stored
    return profile.writes
