"""Tests of which values of an experiment are secret, and of the places that refuse them."""

import pytest

from raftchaos.common.errors import InvalidDocument
from raftchaos.experiments.secrets import without_secrets
from raftchaos.experiments.spec.variables import VariableOverrides
from raftchaos.experiments.validation.loader import load_files, parse_submission
from raftchaos.verdicts.results.redaction import hide_hook_paths
from tests.support.documents import MINIMAL_DOCUMENT

TOKEN = "Zq8pLk2vXw9R"


def submit(spec, settings=None, value=TOKEN):
    """Return the experiment that a peer gets from `raftchaos run`."""
    text = f"{MINIMAL_DOCUMENT}  variables: {{token: {{fromEnvironment: TOKEN, default: none}}}}\n  {spec}\n"
    (document,) = load_files([("test.yaml", text)], VariableOverrides(settings or {}, {"TOKEN": value}))
    return parse_submission(document.source_data, "request")


def hook(parameters, type_="http"):
    return f"hooks: [{{name: a, at: [start], type: {type_}, parameters: {parameters}}}]"


@pytest.mark.parametrize("value", [TOKEN, 'Zq8p"L\\k2é'])
@pytest.mark.parametrize(
    "parameters",
    [
        "{url: 'http://chat/{{ token }}'}",
        "{url: 'http://chat/{{ token | lower }}'}",
        "{url: 'http://chat', method: POST, body: {text: ['a {{ token }}']}}",
        "{url: 'http://chat', sequence: [{path: '/{{ token }}'}]}",
    ],
)
def test_the_public_form_has_a_placeholder(parameters, value):
    experiment = submit(hook(parameters), value=value)
    assert experiment.secrets == {"TOKEN": value}
    public = without_secrets(experiment)
    assert b"zq8p" not in public.packed.lower()
    assert b"$TOKEN" in public.packed
    assert public.missing_secrets == ["TOKEN"]


def test_a_value_that_only_describes_is_not_kept():
    experiment = submit("description: 'for {{ token }}'")
    assert (experiment.description, experiment.secrets) == ("for $TOKEN", {})


def test_a_value_that_selects_nodes_stays_visible():
    experiment = submit("targetNodes: {names: ['{{ token }}']}", value="node-1")
    assert (without_secrets(experiment).targets.names, experiment.secrets) == (("node-1",), {})


def test_a_value_from_set_is_no_secret():
    assert submit(hook("{url: 'http://chat/{{ token }}'}"), {"token": TOKEN}).secrets == {}


@pytest.mark.parametrize(
    "headers", [f"Authorization: Bearer {TOKEN}", f"X-Api-Key: {TOKEN}", f"Cookie: a=1; sessionid={TOKEN}"]
)
@pytest.mark.parametrize(
    "spec",
    [
        hook("{url: 'http://chat', headers: {HEADERS}}"),
        "load: [{name: a, url: 'http://shop', requestsPerSecond: 1, headers: {HEADERS}}]",
        "steadyState: [{name: a, type: http, parameters: {url: 'http://a', login: [{path: /, headers: {HEADERS}}]}}]",
    ],
)
def test_a_literal_credential_is_refused_and_not_quoted(spec, headers):
    with pytest.raises(InvalidDocument, match="a literal credential") as refusal:
        submit(spec.replace("HEADERS", headers))
    assert TOKEN not in str(refusal.value.problem())


@pytest.mark.parametrize("headers", ["Cookie: lang=en", "Idempotency-Key: order-1", "X-Token: '${uuid}'"])
def test_other_literal_headers_are_accepted(headers):
    assert submit(hook(f"{{url: 'http://chat', headers: {{{headers}}}}}")).secrets == {}


def test_a_credential_from_any_variable_is_secret():
    experiment = submit(hook("{url: 'http://chat', headers: {Authorization: 'Bearer {{ token }}'}}"), {"token": TOKEN})
    assert list(experiment.secrets) == ["Authorization"]
    assert TOKEN.encode() not in without_secrets(experiment).packed


def test_a_secret_is_refused_as_the_argument_of_a_command():
    spec = hook("{command: [notify, '--token={{ token }}']}", "command")
    with pytest.raises(InvalidDocument, match="no secret among a command's arguments") as refusal:
        submit(spec)
    assert TOKEN not in str(refusal.value.problem())
    assert submit(spec, {"token": "public"}).hooks[0].action.parameters["command"] == ["notify", "--token=public"]


def test_a_literal_argument_may_happen_to_contain_a_value_from_the_environment():
    experiment = submit(hook("{command: [notify, production-channel]}", "command"), value="prod")
    assert experiment.hooks[0].action.parameters["command"] == ["notify", "production-channel"]


@pytest.mark.parametrize(
    ("url", "shown"),
    [("https://chat/services/a", "https://chat/(hidden)"), ("https://chat:8443", "https://chat:8443")],
)
def test_a_hook_shows_only_its_origin(url, shown):
    (public_hook,) = hide_hook_paths(submit(hook(f"{{url: '{url}'}}"))).hooks
    assert public_hook.action.parameters["url"] == shown
