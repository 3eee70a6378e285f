"""The asynchronous client of HTTPX with its timeout switched off."""

import httpx
from serving import CHARGES_URL, serve_async

# begin weak
client = httpx.AsyncClient(timeout=None)
# end weak


async def charge():
    response = await client.post(CHARGES_URL, json={"amount": 5})  # calls: POST /charges
    response.raise_for_status()


serve_async(charge)
