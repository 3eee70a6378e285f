"""Tests of error responses in the formats of cloud and API providers."""

import json
from typing import get_args
from xml.etree import ElementTree

import pytest

from raftchaos.proxy.spec.provider_errors import Provider, provider_error_response


@pytest.mark.parametrize("provider", get_args(Provider))
def test_each_status_has_an_error_that_its_clients_can_read(provider: Provider) -> None:
    for status in range(400, 600):
        content_type, body, headers = provider_error_response(provider, status)
        if provider == "s3":
            assert (content_type, bool(ElementTree.fromstring(body).findtext("Code"))) == ("application/xml", True)
        else:
            assert (content_type, "raftchaos" in json.loads(body)["error"]["message"]) == ("application/json", True)
        assert status == 429 or not headers
