"""requests with its defaults."""

import requests
from serving import CHARGES_URL, serve


# begin weak
def post(url, body):
    return requests.post(url, json=body)  # calls: POST /charges


# end weak


def charge():
    post(CHARGES_URL, {"amount": 5}).raise_for_status()


serve(charge)
