"""Tests that the view of a task shows no credential of a login or a sequence of requests."""

from raftchaos.common.schema.secrets import redact_secrets
from raftchaos.common.schema.validator import parse_model_or_raise
from raftchaos.probes.catalog.base import find_hosts
from raftchaos.probes.catalog.http import HttpParameters
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.verdicts.results.redaction import redact_load

SECRET = {"valueFrom": "password"}


def test_literal_credentials_are_redacted_and_the_host_is_found() -> None:
    requests = [
        {"path": "/a?key=hunter2", "headers": {"A": "hunter2"}, "form": {"a": "hunter2", "b": SECRET}},
        {"path": "/b", "body": {"password": "hunter2"}},
    ]
    document = {"url": "https://shop", "login": requests, "sequence": requests}
    probe = parse_model_or_raise(HttpParameters, document).to_document()
    load = parse_model_or_raise(LoadParameters, {**document, "requestsPerSecond": 1})
    for redacted in (redact_secrets(HttpParameters, probe), redact_load(load).to_document()):
        assert "hunter2" not in repr(redacted)
        assert redacted["login"][0]["form"]["b"] == SECRET
    assert set(find_hosts(HttpParameters, probe)) == {"shop"}
