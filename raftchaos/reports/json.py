"""Write the data of a report as JSON."""

import msgspec


def render_json(data: object) -> str:
    """Return anything that msgspec can encode as indented JSON."""
    return msgspec.json.format(msgspec.json.encode(data), indent=2).decode() + "\n"
