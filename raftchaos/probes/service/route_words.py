"""The words that a route may show. Any other word of a path could be a user's name, or other data."""

from __future__ import annotations

import re
from typing import Final

_WORD_LIST: Final = """
    about accept access account action activate activity add address admin alert alive all analytics answer api app
    application appointment approve archive article asset attachment audit auth author authorize availability avatar
    balance basket batch billing blog board book booking brand browse buy cache calendar call callback campaign cancel
    card cart catalog catalogue categories category change channel charge chat check checkout city claim client close
    code collection comment companies company complete config confirm connect contact content conversation count counter
    country coupon course create credit css csv currency current customer dashboard data debug delete delivery deposit
    detail device discount doc document download draft edit email employee enqueue entries entry error event export
    favicon favorite feature feed feedback fetch file filter flag flight folder follow form forgot game gateway get
    graph graphql group health healthcheck healthz hello help history hit home hook hotel html ico id image img import
    in inbox index info internal inventory invitation invite invoice issue item job js json key label latest ledger
    like limit link list listing live liveness livez load location lock log login logout lookup mail manage map me media
    member menu message meta metric model name new news next note notification notify oauth offer open option order
    organization out overview package page password pay payment permission photo php ping place plan player png policy
    poll post preference preview price pricing private process product profile project public publish purchase push put
    queries query question queue quote rate rating read readiness ready readyz receipt recommendation record refresh
    refund register remove render reply report request reservation reserve reset resource rest result return review
    robots role room route rpc rule run sale save schedule score search send server service session set setting share
    shipment shipping shop show sign signin signup site sitemap socket start stat state static statistic status stock
    stop store stream submit subscribe subscription summary support sync system tag task tax team template tenant test
    thread ticket time timeline todo token topic total track tracking transaction transfer trip txt up update upload
    usage user validate value verify version video view visit vote wallet weather web webhook wishlist work worker
    workflow workspace write ws xml
"""
_WORDS: Final = frozenset(_WORD_LIST.encode().split())
_SEPARATOR: Final = re.compile(rb"[-_.]")
_VERSION: Final = re.compile(rb"v[0-9]{1,2}")


def is_common_word(segment: bytes) -> bool:
    """Return whether a segment is a version, or consists of words that many programs use, as `sign_in` does."""
    return bool(_VERSION.fullmatch(segment)) or all(map(_is_listed, _SEPARATOR.split(segment.lower())))


def _is_listed(word: bytes) -> bool:
    return not _WORDS.isdisjoint((word, word.removesuffix(b"s"), word.removesuffix(b"es")))
