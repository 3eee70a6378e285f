"""The text of an experiment is checked while somebody writes it."""

from __future__ import annotations

from typing import Any

import aiohttp
import pytest
import yaml

from raftchaos import limits
from raftchaos.http_server.validator_pool import check_text
from tests.support.api.plain_http import assert_problem

API = "/api/v1"


async def test_what_is_valid_can_be_previewed_and_run(http: aiohttp.ClientSession, document: dict[str, Any]) -> None:
    document["spec"]["variables"] = {"seconds": 7}
    document["spec"]["steps"][0]["durationSeconds"] = "{{ seconds }}"
    async with http.post(f"{API}/documents/check", json={"text": yaml.safe_dump(document)}) as response:
        told = await response.json()
    assert told["problems"] == []
    (found,) = told["documents"]
    assert found["document"] == document, "with its expressions"
    async with http.post(f"{API}/tasks/preview", json=found) as response:
        assert (await response.json())["accepted"]
    async with http.post(f"{API}/tasks", json={**found, "id": "t"}) as response:
        assert response.status == 201
        assert (await response.json())["steps"][0]["durationSeconds"] == 7


async def test_every_problem_has_its_line(http: aiohttp.ClientSession, document: dict[str, Any]) -> None:
    document["spec"]["steps"][0] |= {"scenario": "latncy", "durationSeconds": -1}
    text = yaml.safe_dump(document, sort_keys=False)
    async with http.post(f"{API}/documents/check", json={"text": text}) as response:
        told = await response.json()
    assert told["documents"] == []
    lines = {text.splitlines()[one["line"] - 1].strip() for one in told["problems"]}
    assert lines == {"scenario: latncy", "durationSeconds: -1"}
    assert ("unknown-reference", "latency") in {
        (problem["code"], problem["suggestion"]) for problem in told["problems"]
    }
    assert all(one["found"] in one["message"] for one in told["problems"])


@pytest.mark.parametrize("text", ["", "a: [", "- 1", "\x00", "\ud800", "&a [*a]"])
def test_what_is_no_experiment_is_a_problem_and_no_error(text: str) -> None:
    assert check_text(text).problems


async def test_a_long_text_is_refused(http: aiohttp.ClientSession) -> None:
    async with http.post(
        f"{API}/documents/check", json={"text": "a" * (limits.MAX_CHECKED_YAML_LENGTH + 1)}
    ) as response:
        await assert_problem(response, 400, "usage")
