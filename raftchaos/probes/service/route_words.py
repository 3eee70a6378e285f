"""The words that a route may show. Any other word of a path could be a user's name, or other data.

The list is fixed, because frequency cannot tell a programmer's word from the name of a busy user. It is the vocabulary
of public APIs without personal names. So a product's own name stays masked, and a value that is such a word shows.
"""

import re
from typing import Final

from raftchaos.probes.service.api_vocabulary import API_VOCABULARY

_COMMON_WORD_LIST: Final = """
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
_COMMON_WORDS: Final = frozenset(_COMMON_WORD_LIST.encode().split())
_ALL_WORDS: Final = _COMMON_WORDS.union(API_VOCABULARY.encode().split())
_OWNER_LIST: Final = """
    account agent applicant author buyer candidate client company contact customer doctor driver employee friend guest
    member org organization owner patient people person player profile repo seller staff student subscriber teacher team
    tenant u user vendor
"""
_OWNERS: Final = frozenset(_OWNER_LIST.encode().split())
"""A name is likely to follow these words, and it may be an English word. So only a common word is shown there."""
_MAX_WORDS_OF_SEGMENT: Final = 4
_WORD: Final = re.compile(rb"[A-Za-z][a-z]+")
_JOINED_WORDS: Final = re.compile(rb"[._]?(?:[-_.]?[A-Za-z][a-z]++)+")
"""Words in snake case, kebab case or camel case, as in `getUser`, `users.json` or `.well-known`."""
_PLURAL_ENDINGS: Final = (
    (re.compile(rb"(?:(?<=[^sy])|(?<=[aeo]y))s$"), b""),
    (re.compile(rb"(?<=[sxh])es$"), b""),
    (re.compile(rb"(?<=..)ies$"), b"y"),
)
NUMBERED_WORD: Final = rb"v[0-9]{1,2}(?:\.[0-9]|(?:alpha|beta)[0-9]?)?|oauth2"
"""The pattern of the only fixed segments that have a digit."""


def is_fixed_segment(segment: bytes, previous_segment: bytes) -> bool:
    """Return whether a segment of a path is a version, or consists only of known words, as `sign_in` does."""
    if re.fullmatch(NUMBERED_WORD, segment):
        return True
    words = _WORD.findall(segment)
    if not _JOINED_WORDS.fullmatch(segment) or len(words) > _MAX_WORDS_OF_SEGMENT:
        return False
    known_words = _COMMON_WORDS if _is_listed(previous_segment, _OWNERS) else _ALL_WORDS
    return all(_is_listed(word, known_words) for word in words)


def _is_listed(word: bytes, singulars: frozenset[bytes]) -> bool:
    word = word.lower()
    return word in singulars or any(ending.sub(singular, word) in singulars for ending, singular in _PLURAL_ENDINGS)
