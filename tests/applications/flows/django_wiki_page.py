"""Create a page in django-wiki, edit it, attach a file to it, rename it, and read it."""

import uuid

from tests.applications.client import Client
from tests.applications.flows.steps import expect_redirect, expect_text, run

SESSION_KEY = "onlyforthistest".ljust(32, "0")
"""The session of an editor who has logged in."""
_CSRF_SECRET = "onlyforthistest".ljust(32, "1")
"""Django accepts any secret of this length, as long as the cookie and the header agree."""
_ROOT_PAGE_ID = "1"
_BOUNDARY = "boundary"


def _attach_file(client: Client, slug: str) -> None:
    fields = {'name="description"': "Menu", 'name="save"': "1", 'name="file"; filename="menu.txt"': "Tea and cake"}
    parts = [
        f"--{_BOUNDARY}\r\nContent-Disposition: form-data; {parameters}\r\n\r\n{value}\r\n"
        for parameters, value in fields.items()
    ]
    body = "".join([*parts, f"--{_BOUNDARY}--\r\n"]).encode()
    headers = {"Content-Type": f"multipart/form-data; boundary={_BOUNDARY}"}
    path = f"/{slug}/_plugin/attachments/"
    expect_redirect(client.send("POST", path, body, headers=headers), f"^{path}$")


def write_page(client: Client) -> None:
    client.cookies |= {"sessionid": SESSION_KEY, "csrftoken": _CSRF_SECRET}
    client.headers["X-CSRFToken"] = _CSRF_SECRET
    slug = f"party-{uuid.uuid4().hex[:10]}"
    page = {"title": "Party", "slug": slug, "content": "On Friday", "summary": ""}
    expect_redirect(client.send("POST", "/_create/", form=page), f"^/{slug}/$")
    revision = expect_text(client.send("GET", f"/{slug}/_edit/"), r'name="current_revision" value="(\d+)"')[1]
    change = {"title": "Party", "content": "On Saturday", "summary": "", "current_revision": revision, "save": "1"}
    expect_redirect(client.send("POST", f"/{slug}/_edit/", form=change), f"^/{slug}/$")
    _attach_file(client, slug)
    new_slug = f"{slug}-final"
    move = {"destination": _ROOT_PAGE_ID, "slug": new_slug, "redirect": "on"}
    expect_redirect(client.send("POST", f"/{slug}/_move/", form=move), f"^/{new_slug}/$")
    expect_text(client.send("GET", f"/{new_slug}/"), "On Saturday")


if __name__ == "__main__":
    run(write_page)
