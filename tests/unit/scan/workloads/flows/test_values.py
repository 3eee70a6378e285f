"""The words of a program's messages, and the responses from which it takes its IDs."""

from collections import Counter

import h11
import pytest

from raftchaos.scan.workloads.flows.relay import RelayedRequest
from raftchaos.scan.workloads.flows.values import Exchange, find_sources, words_in

UUID = "123e4567-e89b-12d3-a456-426614174000"


def test_a_request_has_the_words_of_its_target_its_body_and_the_headers_of_the_application() -> None:
    headers = [("Host", "shop:80"), ("Cookie", "id=1"), ("Accept-Language", "en"), ("If-Match", '"a1b2"')]
    head = h11.Request(method="PUT", target="/carts/7?next=%2Fitem12", headers=headers)
    body = f'["{UUID}", 7, "2020-01-02 03:04:05.6"]'.encode()
    assert words_in(RelayedRequest("", head, body)) == Counter(f"a1b2 carts 7 next item 12 {UUID} 7".encode().split())


@pytest.mark.parametrize(
    ("first_run", "second_run", "sources"),
    [
        pytest.param([">1", "1>", "1>"], [">2", "2>", "2>"], [set(), {0}, {0}], id="an ID"),
        pytest.param([">7", "7>"], [">7", "7>"], [set(), set()], id="a constant"),
        pytest.param([">1", "1 2>"], [">2", "2 2>"], [set(), {0}], id="an ID that equals a constant"),
        pytest.param(["a>a", "a>"], ["b>b", "b>"], [set(), set()], id="a name that the program has chosen"),
        pytest.param([">1", "1>1", "1>"], [">2", "2>2", "2>"], [set(), {0}, {0}], id="an echo, or IDs in step"),
        pytest.param([">1", "1>2", "2>"], [">2", "2>3", "3>"], [set(), {0}, {1}], id="IDs that are one apart"),
        pytest.param([">1", "1>"], [">1 2", "2>"], [set(), {0}], id="a list that grows"),
        pytest.param([f">{'a' * 64}", f"{'a' * 64}>"], [f">{'b' * 64}", f"{'b' * 64}>"], [set(), set()], id="a token"),
    ],
)
def test_the_source_of_an_id_is_the_first_response_that_has_it(
    first_run: list[str], second_run: list[str], sources: list[set[int]]
) -> None:
    """Each step is written as the words of its request, `>`, and those of its response."""

    def exchanges(run: list[str]) -> list[Exchange]:
        return [Exchange(*(Counter(words.encode().split()) for words in step.split(">"))) for step in run]

    assert find_sources(exchanges(first_run), exchanges(second_run)) == sources
