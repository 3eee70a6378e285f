"""Tests of the settings with which `raftchaos cluster` configures the service."""

import pytest
import yaml

from raftchaos.node.config import peer_settings
from raftchaos.peer.system_service.settings import complete_settings, config_text


@pytest.mark.parametrize(
    ("config", "advertise", "listen", "raft_listen"),
    [
        ({"advertise": "a.example"}, "a.example", "0.0.0.0:7480", "0.0.0.0:7481"),
        ({"advertise": "fd00::1"}, "fd00::1", "[::]:7480", "[::]:7481"),
        ({"listen": "10.0.0.1:8000"}, "10.0.0.1", "10.0.0.1:8000", "0.0.0.0:7481"),
    ],
)
def test_the_missing_addresses_fit_the_given_ones(
    config: dict[str, str], advertise: str, listen: str, raft_listen: str
) -> None:
    settings = peer_settings({}, complete_settings(config, {}))
    assert (settings.advertise, settings.listen, settings.raft_listen) == (advertise, listen, raft_listen)


def test_options_override_the_file_and_a_founder_forgets_an_earlier_cluster() -> None:
    config = {"name": "old", "advertise": "a.example", "join": ["b.example:7480"], "environment": "prod"}
    settings = complete_settings(config, {"name": "new"})
    assert (settings["name"], settings["environment"], "join" in settings) == ("new", "prod", False)


@pytest.mark.parametrize("old_text", ["", "# Ours.\nenvironment: prod", "# Ours.\nenvironment: prod\nname: a\n"])
def test_additions_keep_the_text_of_the_file(old_text: str) -> None:
    settings = {"environment": "prod", "name": "a"}
    text = config_text(old_text, settings)
    assert text.startswith(old_text)
    assert yaml.safe_load(text) == settings


@pytest.mark.parametrize("old_text", ['{"environment": "prod"}', "name: b\n", "join: b.example:7480\n"])
def test_a_file_that_cannot_be_extended_is_rewritten(old_text: str) -> None:
    settings = {"environment": "prod", "name": "a"}
    assert yaml.safe_load(config_text(old_text, settings)) == settings
