"""Tests of the values of `--proxy`."""

import pytest

from raftchaos.common import limits
from raftchaos.common.errors import UsageError
from raftchaos.scan.model.named_proxies import NamedProxy, parse_named_proxies


def test_a_proxy_has_a_name_its_own_address_and_that_of_its_dependency() -> None:
    texts = ["redis 127.0.0.1:16379 127.0.0.1:6379", " payments  [::1]:8443\thttps://pay.example.com "]
    assert parse_named_proxies(texts) == (
        NamedProxy("redis", listen="127.0.0.1:16379", upstream="127.0.0.1:6379"),
        NamedProxy("payments", listen="[::1]:8443", upstream="https://pay.example.com"),
    )


@pytest.mark.parametrize(
    ("texts", "message"),
    [
        (["redis"], "expected a name, the address for the proxy, and that of the dependency"),
        (["redis 127.0.0.1:1 127.0.0.1:2 more"], "expected a name"),
        (["a/b 127.0.0.1:1 127.0.0.1:2"], "the proxy name 'a/b'"),
        (["redis nowhere 127.0.0.1:2"], "the address of the proxy redis"),
        (["redis 127.0.0.1:1 127.0.0.1:port"], "the dependency of the proxy redis"),
        (["api 127.0.0.1:1 https://*.example.com"], "expected a single host"),
        (["api 127.0.0.1:1 https://pay..example.com"], "the host 'pay..example.com'"),
        (["api 127.0..1:1 127.0.0.1:2"], "the host '127.0..1'"),
        (["db 127.0.0.1:1 127.0.0.1:2", "db 127.0.0.1:3 127.0.0.1:4"], "two proxies named db"),
        ([f"db{number} 127.0.0.1:1 127.0.0.1:2" for number in range(limits.MAX_PROXIES + 1)], "expected at most"),
    ],
)
def test_an_invalid_value_is_refused(texts: list[str], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        parse_named_proxies(texts)
