"""Make two calendars in DAViCal. Add an event to one, change it, move it to the other, synchronize, and delete it."""

import base64
import uuid

from tests.applications.client import PASSWORD, Client, Response, UnexpectedResponse
from tests.applications.flows.steps import expect_text, run

_USER = "admin"
_HOME = f"/caldav.php/{_USER}"
_XML = {"Content-Type": "application/xml"}
_ICALENDAR = {"Content-Type": "text/calendar"}
_NEW_CALENDAR = b"""<caldav:mkcalendar xmlns="DAV:" xmlns:caldav="urn:ietf:params:xml:ns:caldav">
  <set><prop>
    <displayname>Parties</displayname>
    <calendar-color xmlns="http://apple.com/ns/ical/">#008000</calendar-color>
  </prop></set>
</caldav:mkcalendar>"""
_FIRST_SYNCHRONIZATION = b"""<sync-collection xmlns="DAV:">
  <sync-token/><sync-level>1</sync-level><prop><getetag/></prop>
</sync-collection>"""
_EVENT = """BEGIN:VCALENDAR
VERSION:2.0
PRODID:-//raftchaos//tests//EN
BEGIN:VEVENT
UID:{uid}
SEQUENCE:{sequence}
DTSTAMP:20270101T000000Z
DTSTART:20270601T{hour}0000Z
DTEND:20270601T{hour}4500Z
SUMMARY:Tea
BEGIN:VALARM
TRIGGER:-PT10M
ACTION:DISPLAY
DESCRIPTION:Boil water
END:VALARM
END:VEVENT
END:VCALENDAR
""".replace("\n", "\r\n")


def _if_match(response: Response) -> dict[str, str]:
    if response.etag is None:
        raise UnexpectedResponse(f"The response with the status {response.status} has no ETag.")
    return {"If-Match": response.etag}


def plan_event(client: Client) -> None:
    client.headers["Authorization"] = "Basic " + base64.b64encode(f"{_USER}:{PASSWORD}".encode()).decode()
    client.headers["User-Agent"] = "calendar"
    first_calendar = f"{_HOME}/{uuid.uuid4()}/"
    second_calendar = f"{_HOME}/{uuid.uuid4()}/"
    for calendar in (first_calendar, second_calendar):
        client.send("MKCALENDAR", calendar, _NEW_CALENDAR, headers=_XML)
    uid = uuid.uuid4()
    path = f"{first_calendar}{uid}.ics"
    event = _EVENT.format(uid=uid, sequence=0, hour=15).encode()
    created = client.send("PUT", path, event, headers=_ICALENDAR | {"If-None-Match": "*"})
    postponed_event = _EVENT.format(uid=uid, sequence=1, hour=17).encode()
    client.send("PUT", path, postponed_event, headers=_ICALENDAR | _if_match(created))
    new_path = f"{second_calendar}{uid}.ics"
    client.send("MOVE", path, headers={"Destination": f"http://127.0.0.1:{client.port}{new_path}", "Overwrite": "F"})
    expect_text(client.send("REPORT", second_calendar, _FIRST_SYNCHRONIZATION, headers=_XML | {"Depth": "1"}), str(uid))
    moved = client.send("GET", new_path)
    expect_text(moved, "T170000Z")
    client.send("DELETE", new_path, headers=_if_match(moved))


if __name__ == "__main__":
    run(plan_event)
