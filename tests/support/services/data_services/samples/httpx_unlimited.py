"""HTTPX with its timeout switched off."""

import httpx
from serving import CHARGES_URL, serve

# begin weak
client = httpx.Client(timeout=None)
# end weak


def charge():
    client.post(CHARGES_URL, json={"amount": 5}).raise_for_status()  # calls: POST /charges


serve(charge)
