"""Create a customer's account in django-oscar."""

import uuid

from tests.applications.client import PASSWORD, Client
from tests.applications.flows.steps import expect_redirect, expect_text, run

_PAGE = "/accounts/register/"


def sign_up(client: Client) -> None:
    token = expect_text(client.send("GET", _PAGE), r'name="csrfmiddlewaretoken" value="(\w+)"')[1]
    account = {"email": f"{uuid.uuid4().hex}@example.com", "password1": PASSWORD, "password2": PASSWORD}
    expect_redirect(client.send("POST", _PAGE, form={"csrfmiddlewaretoken": token, **account}), "^/accounts/")


if __name__ == "__main__":
    run(sign_up)
