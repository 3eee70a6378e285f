"""aiohttp with its defaults."""

import aiohttp
from serving import CHARGES_URL, serve_async


# begin weak
async def create_session():
    return aiohttp.ClientSession()


# end weak


async def charge(session):
    async with session.post(CHARGES_URL, json={"amount": 5}) as response:  # calls: POST /charges
        response.raise_for_status()


serve_async(charge, create_session)
