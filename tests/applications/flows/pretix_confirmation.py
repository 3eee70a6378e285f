"""Create an order through the API of pretix, and confirm its payment."""

from tests.applications.client import Client
from tests.applications.flows.pretix_payment import create_order
from tests.applications.flows.steps import expect_text, run


def confirm(client: Client) -> None:
    order = create_order(client)
    expect_text(client.send("POST", f"{order}/payments/1/confirm/", {}), r'"state":\s*"confirmed"')


if __name__ == "__main__":
    run(confirm)
