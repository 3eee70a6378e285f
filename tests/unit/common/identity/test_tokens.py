"""Tests of API and join tokens: a token is self-contained, and what the cluster stores of it grants no access."""

import pytest

from raftchaos.common.errors import UsageError
from raftchaos.common.identity.tokens import (
    join_token_id,
    new_api_token,
    new_join_token,
    parse_api_token,
    parse_join_token,
    verify_join_proof,
    verify_secret,
)

REQUEST = {"name": "node-2", "csr": "…"}


def test_an_api_token_is_recognised_by_its_hash() -> None:
    token = new_api_token()
    other = new_api_token()
    parsed = parse_api_token(token.text)
    assert parsed is not None
    assert parsed[0] == token.id
    assert verify_secret(parsed[1], token.digest)
    assert not verify_secret(parsed[1], other.digest)
    assert token.text not in repr(token)
    for invalid in ("", "rct_1_2", token.text + "x", token.text.upper(), token.text + "\n"):
        assert parse_api_token(invalid) is None


def test_a_join_token_proves_one_request_to_one_server() -> None:
    token = new_join_token("a" * 64)
    assert parse_join_token(f" {token.text}\n") == token
    assert join_token_id(token.public_key) == token.id
    proof = token.sign_request(b"server", REQUEST)
    assert verify_join_proof(token.public_key, proof, b"server", REQUEST)
    assert not verify_join_proof(token.public_key, proof, b"man in the middle", REQUEST)
    assert not verify_join_proof(token.public_key, proof, b"server", {**REQUEST, "csr": "another"})
    assert not verify_join_proof(new_join_token("a" * 64).public_key, proof, b"server", REQUEST)
    assert not verify_join_proof(b"short", proof, b"server", REQUEST)
    assert not verify_join_proof(token.public_key, b"short", b"server", REQUEST)
    assert token.seed.hex() not in repr(token)


@pytest.mark.parametrize(
    "text", ["", "secret", "rcj1.x.y", "rcj1." + "a" * 64 + ".short", "rcj1." + "a" * 64 + ".ü" * 40]
)
def test_an_invalid_join_token_is_not_echoed_in_the_error(text: str) -> None:
    with pytest.raises(UsageError) as error:
        parse_join_token(text)
    assert not text or text not in str(error.value)
