"""Recognizes the set-up of a connection that several requests use. It is tried in only a few of them."""

from __future__ import annotations

import itertools
from typing import Final

from raftchaos.scan.model.profiles import DistinctCall, Occurrence, RequestProfile
from raftchaos.scan.planning.knowledge import Knowledge

_REPRESENTATIVES: Final = 2
"""The number of requests that get the trial. The second one tests the guess that they all react alike."""


def is_setup_represented(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> bool:
    """Return whether a call sets up a connection that enough earlier requests use too."""
    if call.occurrence is not Occurrence.ON_NEW_CONNECTION:
        return False
    connections = {(dependency, number) for dependency, number in profile.connections if dependency == call.dependency}
    earlier = itertools.takewhile(lambda other: other.name != profile.name, knowledge.working_profiles)
    sharing = (other for other in earlier if connections & other.connections and call.key in other.all_calls)
    return len(list(itertools.islice(sharing, _REPRESENTATIVES))) == _REPRESENTATIVES
