"""Adds rules to nftables, fast however many others there are. Blocking.

`nft` knows how to encode rules for the kernel, but first reads all that exist. So it adds them in an empty network
namespace; there they are read back from the kernel, encoded, and sent to the namespace where they belong.
"""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from functools import partial

from raftchaos.faults.network import nftables, places
from raftchaos.faults.network.netlink import Message
from raftchaos.faults.network.places import CommandFailed, Place, PlaceGone

Said = tuple[Place, str]
"""Where rules belong, and the input of `nft -f` that makes them."""


def put_rules(rules: Sequence[Said], fds: Sequence[int] = ()) -> list[Exception | None]:
    """Add rules; `nft` inherits `fds`. Returns for each None, or what went wrong: `PlaceGone` or `CommandFailed`. One
    that fails does not affect the others."""
    problems: list[Exception | None] = [None] * len(rules)
    for place in dict.fromkeys(place for place, _ in rules):
        some = [index for index, (where, _) in enumerate(rules) if where == place]
        try:
            _put(place, "".join(rules[index][1] for index in some), fds)
        except (CommandFailed, PlaceGone) as error:
            for index in some:
                problems[index] = error if len(some) == 1 else put_rules([rules[index]], fds)[0]
    return problems


def _put(place: Place, text: str, fds: Sequence[int]) -> None:
    with contextlib.suppress(CommandFailed):
        said = places.in_an_empty_one(partial(_said, text, fds))
        places.inside(place, partial(nftables.put, said))
        return
    places.run(place, ["nft", "-f", "-"], text, fds)  # if no namespace may be made, or for a better error


def refill_sets(place: Place, text: str, fds: Sequence[int] = ()) -> None:
    """Replace the elements of existing sets. `text` creates just these sets. Raises `PlaceGone`, `CommandFailed`."""
    with contextlib.suppress(CommandFailed):
        said = places.in_an_empty_one(partial(_said, text, fds))
        places.inside(place, partial(nftables.refill, said))
        return
    lines = [line for line in text.splitlines() if not line.startswith(("add table ", "add set "))]
    places.run(place, ["nft", "-f", "-"], "\n".join([*lines, ""]), fds)


def _said(text: str, fds: Sequence[int]) -> list[Message]:
    places.run(places.own(), ["nft", "-f", "-"], text, fds)
    return nftables.everything()
