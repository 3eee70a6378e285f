"""Log in to Roundcube, and save the settings."""

import random

from tests.applications.client import PASSWORD, USER, Client
from tests.applications.flows.steps import expect_redirect, expect_text, run

_TOKEN = r'"request_token":"(\w+)"'


def save_settings(client: Client) -> None:
    token = expect_text(client.send("GET", "/"), _TOKEN)[1]
    login = {"_token": token, "_action": "login", "_user": USER, "_pass": PASSWORD}
    expect_redirect(client.send("POST", "/?_task=login", form=login), "_task=mail")
    page = client.send("GET", "/?_task=settings&_action=edit-prefs&_section=general&_framed=1")
    settings = {
        "_token": expect_text(page, _TOKEN)[1],
        "_framed": "1",
        "_section": "general",
        "_language": "en_US",
        "_timezone": "UTC",
        # Roundcube writes nothing unless a value has changed.
        "_date_format": "".join(random.choices("YmdjnDM", k=12)),
    }
    expect_text(client.send("POST", "/?_task=settings&_action=save-prefs", form=settings), "Successfully saved")


if __name__ == "__main__":
    run(save_settings)
