"""The parts of the name of a call or a request, such as `UPDATE orders` or `GET /orders/*`.

A name is a verb, followed by a space and its object if it has one. Recordings and results store only the whole name,
so its parts are read here.
"""


def method_of(name: str) -> str | None:
    """Return the word before the object, such as an HTTP method, or None if the name has no object."""
    method, separator, _ = name.partition(" ")
    return method if separator else None


def object_of(name: str) -> str:
    """Return the table or the path in a name. That is empty if the name has none, as in Redis."""
    return name.partition(" ")[2]


def subject_of_call(name: str) -> str:
    """Return the table or the path in a name or, if it has neither, its command."""
    return object_of(name) or name


def has_verb(name: str, verbs: str | tuple[str, ...]) -> bool:
    """Return whether a name begins with an upper-case verb, or one of several. "EVAL" thus also matches `evalsha`."""
    return name.upper().startswith(verbs)
