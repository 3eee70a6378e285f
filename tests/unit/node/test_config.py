"""Tests of a peer's settings: flags, the config file, and invalid values."""

from pathlib import Path

import pytest

from raftchaos.common.errors import InvalidDocument, UsageError
from raftchaos.common.network.address import DEFAULT_API
from raftchaos.common.schema.names import is_name
from raftchaos.node.config import default_name, load_settings, peer_settings, read_config

CONFIG = """\
name: node-7
listen: 127.0.0.1:7000
label: {zone: eu-1}
data-dir: /var/lib/raftchaos
proxies:
  - {name: payments, listen: "127.0.0.1:9101", upstream: "127.0.0.1:9001"}
"""


def write_config(tmp_path: Path, text: str) -> Path:
    file = tmp_path / "peer.yaml"
    file.write_text(text)
    return file


def test_every_setting_has_a_default() -> None:
    settings = peer_settings({})
    assert settings.name == default_name()
    assert is_name(settings.name)
    assert settings.listen == DEFAULT_API
    assert settings.data_dir.is_absolute()
    assert settings.data_dir.name == settings.name
    assert settings.proxies == ()


def test_a_flag_wins_over_the_file_and_the_file_over_the_default(tmp_path: Path) -> None:
    config = read_config(write_config(tmp_path, CONFIG))
    settings = peer_settings({"name": None, "listen": "127.0.0.1:7999", "label": ()}, config)
    assert settings.name == "node-7"
    assert settings.listen == "127.0.0.1:7999"
    assert settings.label == {"zone": "eu-1"}
    assert settings.data_dir == Path("/var/lib/raftchaos")
    assert settings.proxies == (("payments", "127.0.0.1:9101", "127.0.0.1:9001", "", "", "", "", "", ""),)


def test_labels_are_parsed_and_validated() -> None:
    assert peer_settings({"label": ("zone=eu-1", "rack=7")}).label == {"zone": "eu-1", "rack": "7"}
    with pytest.raises(UsageError, match="KEY=VALUE"):
        peer_settings({"label": ("zone",)})
    with pytest.raises(UsageError, match="zone=a b"):
        peer_settings({"label": ("zone=a b",)})
    with pytest.raises(UsageError, match="found 7 in the label rack=7, expected a string in quotes"):
        peer_settings({}, {"label": {"rack": 7}})


def test_every_problem_of_a_config_file_at_once(tmp_path: Path) -> None:
    file = write_config(
        tmp_path,
        "nmae: a\nlisten: 7\ninsecure: maybe\nproxies:\n  - {name: A b, listen: here, upstream: '127.0.0.1:1'}\n"
        "  - {name: pay, listen: '127.0.0.1:2'}\n",
    )
    with pytest.raises(InvalidDocument) as error:
        read_config(file)
    problems = error.value.details["problems"]
    assert [(problem["line"], problem["path"]) for problem in problems] == [
        (1, "nmae"),
        (2, "listen"),
        (3, "insecure"),
        (5, "proxies[0].name"),
        (5, "proxies[0].listen"),
        (6, "proxies[1].upstream"),
    ]
    assert problems[0]["suggestion"] == "name"
    assert error.value.hint.command == "raftchaos peer --help"


@pytest.mark.parametrize("text", ["- a\n", "just text\n", "a: [\n", "a: 1\na: 2\n"])
def test_a_malformed_config_is_refused(tmp_path: Path, text: str) -> None:
    with pytest.raises(InvalidDocument):
        read_config(write_config(tmp_path, text))


def test_an_empty_config_has_no_settings(tmp_path: Path) -> None:
    assert read_config(write_config(tmp_path, "# nothing yet\n")) == {}


def test_a_config_that_is_missing(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"missing\.yaml"):
        read_config(tmp_path / "missing.yaml")


@pytest.mark.parametrize("flag", ["listen", "raft-listen"])
def test_a_peer_may_listen_where_others_reach_it(flag: str) -> None:
    assert not peer_settings({flag: "192.0.2.1:7400"}).insecure


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ({"tls-cert": "a"}, "must be given together"),
        ({"tls-cert": "a", "tls-key": "b", "tls-ca": "c", "insecure": True}, "--insecure"),
        ({"certificate-seconds": 0}, "certificate-seconds"),
        ({"metrics-allow": ["here"]}, "--metrics-allow"),
    ],
)
def test_invalid_identity_settings_are_refused(flags: dict[str, object], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        peer_settings(flags)


@pytest.mark.parametrize("value", ['"a:1, b:2,[::1]:3"', '[a:1, "b:2,[::1]:3"]'])
def test_join_takes_several_addresses(tmp_path: Path, value: str) -> None:
    config = tmp_path / "peer.yaml"
    config.write_text(f"join: {value}\n")
    assert peer_settings({}, read_config(config)).join == ("a:1", "b:2", "[::1]:3")


def test_a_wildcard_address_needs_one_to_advertise() -> None:
    with pytest.raises(UsageError, match="every address") as error:
        peer_settings({"listen": "0.0.0.0:7400", "insecure": True})
    assert "--advertise" in error.value.hint


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ({"name": "Node 1"}, "--name"),
        ({"join": "here"}, "--join"),
        ({"join": ["a:7480", "b:7480,"]}, "--join"),
        ({"advertise": "host:80"}, "--advertise"),
        ({"log-level": "loud"}, "log level"),
        ({"environment": "Prod!"}, "--environment"),
        ({"listen": "127.0.0.1:7481"}, "different ports"),
    ],
)
def test_invalid_flags_are_refused(flags: dict[str, object], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        peer_settings(flags)


def test_observer_is_set_by_flag_or_file(tmp_path: Path) -> None:
    assert not peer_settings({"observer": None}).observer
    assert peer_settings({"observer": True}).observer
    assert peer_settings({}, read_config(write_config(tmp_path, "observer: true\n"))).observer
    with pytest.raises(InvalidDocument, match="true or false"):
        read_config(write_config(tmp_path, "observer: perhaps\n"))


def test_link_local_probes_are_opt_in(tmp_path: Path) -> None:
    assert not peer_settings({}).probe_link_local
    assert peer_settings({"probe-link-local": True}).probe_link_local
    assert peer_settings({}, read_config(write_config(tmp_path, "probe-link-local: true\n"))).probe_link_local


def test_the_toxiproxy_api_listens_only_on_loopback_unless_it_is_opened(tmp_path: Path) -> None:
    assert peer_settings({}).toxiproxy_listen is None
    for address in ("127.0.0.1:8474", "localhost:8474", "[::1]:8474", "127.9.9.9:8474"):
        assert peer_settings({"toxiproxy-listen": address}).toxiproxy_listen == address
    for address in ("0.0.0.0:8474", "[::]:8474", "192.0.2.1:8474", "localhost.example:8474"):
        with pytest.raises(UsageError, match="loopback"):
            peer_settings({"toxiproxy-listen": address})
        assert peer_settings({"toxiproxy-listen": address, "insecure": True}).toxiproxy_listen == address
        opened = peer_settings({"toxiproxy-listen": address, "toxiproxy-open": True})
        assert (opened.toxiproxy_listen, opened.insecure) == (address, False)
    for address in ("8474", "127.0.0.1", "127.0.0.1:0"):
        with pytest.raises(UsageError, match="toxiproxy-listen"):
            peer_settings({"toxiproxy-listen": address})
    with pytest.raises(UsageError, match=r"different ports|a separate port"):
        peer_settings({"toxiproxy-listen": DEFAULT_API})
    config = read_config(write_config(tmp_path, "toxiproxy-listen: 127.0.0.1:8474\n"))
    assert peer_settings({}, config).toxiproxy_listen == "127.0.0.1:8474"
    with pytest.raises(InvalidDocument):
        read_config(write_config(tmp_path, "toxiproxy-listen: 8474\n"))


def test_a_token_from_the_environment_lets_the_toxiproxy_api_listen_anywhere(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    flags = {"toxiproxy-listen": "0.0.0.0:8474"}
    monkeypatch.setenv("TOXIPROXY_AUTH_TOKEN", "s3cret")
    assert peer_settings(flags).toxiproxy_token == "s3cret"
    assert "s3cret" not in repr(peer_settings(flags))
    with pytest.raises(InvalidDocument):
        read_config(write_config(tmp_path, "toxiproxy-token: s3cret\n"))
    for token, problem in (("", "loopback"), ("s3cret\n", "control character"), (" ", "surrounding space")):
        monkeypatch.setenv("TOXIPROXY_AUTH_TOKEN", token)
        with pytest.raises(UsageError, match=problem):
            peer_settings(flags)


NOTIFIERS = """\
notifiers:
  - {name: pager, type: webhook, url: "https://example.com/hook", secret-file: /etc/pager.key}
  - {name: chat, type: slack, url-file: /etc/chat.url}
"""


def test_notifiers_of_the_config_file(tmp_path: Path) -> None:
    settings = peer_settings({}, read_config(write_config(tmp_path, NOTIFIERS)))
    assert [(notifier.name, notifier.type, notifier.url, notifier.file) for notifier in settings.notifiers] == [
        ("pager", "webhook", "https://example.com/hook", "/etc/pager.key"),
        ("chat", "slack", "", "/etc/chat.url"),
    ]
    assert settings.log_format == "console"


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("{name: a, type: webhook, url: 'https://a.b/c'}", "secret-file"),
        ("{name: a, type: webhook, url: 'http://a.b/SECRET', secret-file: /x}", "expected an https:// URL"),
        ("{name: a, type: webhook, url: 'https://u:SECRET@a.b/', secret-file: /x}", "expected an https:// URL"),
        ("{name: a, type: slack, url: 'https://a.b/SECRET'}", "an unknown field"),
        ("{name: 'A B', type: slack, url-file: /x}", "name"),
        ("{name: a, type: pigeon}", "expected a notifier of the type"),
        ("{name: a, type: slack, url-file: /f, console-url: 'http://chaos.example'}", "expected an https:// URL"),
        ("{name: a, type: slack, url-file: /f, console-url: 'https://chaos.example/#/'}", "without ? or #"),
        ("text", "expected a notifier of the type"),
    ],
)
def test_invalid_notifiers_are_reported_without_their_secrets(tmp_path: Path, line: str, expected: str) -> None:
    with pytest.raises(InvalidDocument) as caught:
        read_config(write_config(tmp_path, f"notifiers:\n  - {line}\n"))
    error_text = str(caught.value.details) + caught.value.message
    assert expected in error_text
    assert "SECRET" not in error_text


def test_notifier_names_must_be_unique(tmp_path: Path) -> None:
    duplicate_names = NOTIFIERS.replace("chat, type", "pager, type")
    with pytest.raises(InvalidDocument, match="pager again"):
        read_config(write_config(tmp_path, duplicate_names))


def test_a_project_has_its_own_data_directory_but_a_networked_peer_keeps_its_one(tmp_path: Path) -> None:
    files = [tmp_path / "first.yaml", tmp_path / "second.yaml"]
    for file in files:
        file.write_text("name: node-1")
    own_directory = load_settings(None, {"name": "node-1"}).data_dir
    assert len({own_directory, *(load_settings(file).data_dir for file in files)}) == 3
    (tmp_path / "link").symlink_to(tmp_path)
    assert load_settings(tmp_path / "link" / "first.yaml").data_dir == load_settings(files[0]).data_dir
    assert load_settings(files[0], {"listen": "192.0.2.1:7480"}).data_dir == own_directory
