"""Register for a conference in Indico, and correct a detail. Its organizer approves, books the fee, and checks in."""

import json
import uuid
from pathlib import Path

from tests.applications.client import Client, Response
from tests.applications.flows.steps import expect_text, run

ORGANIZER_FILE = "organizer.json"
"""The headers of the organizer's session, in the working folder."""
_FORM = "/event/1/registrations/1/"
_REGISTRATIONS = "/event/1/manage/registration/1/registrations/"


def csrf_token(page: Response) -> str:
    """Return the token that a page gives to its scripts."""
    return expect_text(page, r'name="csrf-token"[^>]*content="([^"]+)"')[1]


def _admit(organizer: Client, email: str) -> None:
    row_with_email = rf'(?s)id="registration-(\d+)"(?:(?!</tr>).)*{email}'
    registration = _REGISTRATIONS + expect_text(organizer.send("GET", _REGISTRATIONS), row_with_email)[1]
    organizer.send("POST", f"{registration}/approve")
    organizer.send("POST", f"{registration}/toggle-payment", form={"pay": "1"})
    organizer.send("PUT", f"{registration}/check-in")


def register(attendee: Client) -> None:
    attendee.headers["X-CSRF-Token"] = csrf_token(attendee.send("GET", _FORM))
    email = f"{uuid.uuid4().hex}@example.test"
    details = {"email": email, "first_name": "Alice", "last_name": "Smith", "affiliation": "School"}
    token = expect_text(attendee.send("POST", _FORM, details), r"token=([\w-]+)")[1]
    attendee.send("POST", f"{_FORM}edit?token={token}", {"affiliation": "College"})
    organizer = Client(attendee.port)
    organizer.headers = json.loads(Path(ORGANIZER_FILE).read_text()) | {"X-Requested-With": "XMLHttpRequest"}
    _admit(organizer, email)
    expect_text(attendee.send("GET", f"{_FORM}?token={token}"), "registration has been completed")


if __name__ == "__main__":
    run(register)
