"""A test that buys something at the live shop in `$SHOP`, over a single connection."""

import os
import uuid

import requests


def test_checkout() -> None:
    shop = os.environ["SHOP"]
    with requests.Session() as session:
        code = session.post(f"{shop}/carts", json={}, timeout=60).json()["code"]
        assert session.post(f"{shop}/carts/{code}/checkout", json={"note": uuid.uuid4().hex}, timeout=60).ok
