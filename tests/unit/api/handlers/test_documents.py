"""Tests of `POST /documents/check`, which validates the text of an experiment while it is being edited."""

from typing import Any

import aiohttp
import pytest
import yaml

from raftchaos.experiments.validation.validator_pool import check_text
from raftchaos.verdicts.results.tasks import MAX_CHECKED_YAML_LENGTH
from tests.support.api.plain_http import assert_problem

API = "/api/v1"


async def test_a_valid_document_can_be_previewed_and_run(http: aiohttp.ClientSession, document: dict[str, Any]) -> None:
    document["spec"]["variables"] = {"seconds": 7}
    document["spec"]["steps"][0]["durationSeconds"] = "{{ seconds }}"
    async with http.post(f"{API}/documents/check", json={"text": yaml.safe_dump(document)}) as response:
        body = await response.json()
    assert body["problems"] == []
    (submission,) = body["documents"]
    assert submission["document"] == document, "the document keeps its expressions"
    async with http.post(f"{API}/tasks/preview", json=submission) as response:
        assert (await response.json())["accepted"]
    async with http.post(f"{API}/tasks", json={**submission, "id": "t"}) as response:
        assert response.status == 201
        assert (await response.json())["steps"][0]["durationSeconds"] == 7


async def test_every_problem_has_its_line(http: aiohttp.ClientSession, document: dict[str, Any]) -> None:
    document["spec"]["steps"][0] |= {"scenario": "latncy", "durationSeconds": -1}
    text = yaml.safe_dump(document, sort_keys=False)
    async with http.post(f"{API}/documents/check", json={"text": text}) as response:
        body = await response.json()
    assert body["documents"] == []
    lines = {text.splitlines()[problem["line"] - 1].strip() for problem in body["problems"]}
    assert lines == {"scenario: latncy", "durationSeconds: -1"}
    assert ("unknown-reference", "latency") in {
        (problem["code"], problem["suggestion"]) for problem in body["problems"]
    }
    assert all(problem["found"] in problem["message"] for problem in body["problems"])


@pytest.mark.parametrize("text", ["", "a: [", "- 1", "\x00", "\ud800", "&a [*a]"])
def test_invalid_text_yields_problems_and_raises_nothing(text: str) -> None:
    assert check_text(text).problems


async def test_a_long_text_is_refused(http: aiohttp.ClientSession) -> None:
    async with http.post(f"{API}/documents/check", json={"text": "a" * (MAX_CHECKED_YAML_LENGTH + 1)}) as response:
        await assert_problem(response, 400, "usage")
