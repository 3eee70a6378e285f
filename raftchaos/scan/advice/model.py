"""The types of the catalog of advice."""

import textwrap
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from raftchaos.proxy.results.calls import CallProtocol
from raftchaos.scan.results.scan_result import Problem

Protocols = tuple[CallProtocol, ...]
POSTGRESQL: Final = (CallProtocol.POSTGRESQL,)
MYSQL: Final = (CallProtocol.MYSQL,)
SQL: Final = POSTGRESQL + MYSQL
SQLITE: Final = (CallProtocol.SQLITE,)
MONGODB: Final = (CallProtocol.MONGODB,)
REDIS: Final = (CallProtocol.REDIS,)
HTTP: Final = (CallProtocol.HTTP,)


@dataclass(frozen=True)
class Library:
    """A client library, and the signs by which a scan recognizes it."""

    name: str
    package: str
    """The name under which it is installed. It is empty for a part of the runtime."""
    version: str
    """The version with which its advice is tested."""
    protocols: Protocols
    """The protocols with which its advice works. An ORM may have several, because it writes the SQL."""
    modules: tuple[str, ...]
    """Its Python modules, npm packages or Java packages, as they appear in a stack."""
    handshake: str = ""
    """A regular expression that matches the beginning of the name that it gives a server."""
    hides_driver: bool = False
    """Whether its users cannot apply the advice for the library beneath it, as with an ORM."""


@dataclass(frozen=True, kw_only=True)
class Advice:
    """Code that solves some problems in a combination of libraries.

    A timeout abandons a call that may still take effect. So the code that adds one also has whatever keeps the data
    right, and one piece often solves several problems.
    """

    name: str
    libraries: tuple[Library, ...]
    """The libraries that must all take part in the call, the outermost first."""
    only_protocols: Protocols = ()
    """The protocols with which the code works, if those are not all that its libraries have in common."""
    problems: tuple[Problem, ...]
    text: str
    """Full sentences that make sense without the code. They name only what cures the first of the problems."""
    other_texts: Mapping[Problem, str] = field(default_factory=dict, hash=False)
    """The counterpart of `text` for each further problem that other parts of the code solve."""
    snippet: str | tuple[str, ...]
    """One block of code or several. Names in capitals, such as `TIMEOUT_MS`, stand for the user's own values."""
    is_example: bool = False
    """Whether the code shows a pattern on the models of a shop, and so cannot be pasted as it is."""
    needs_direct_call: bool = False
    """Whether the advice is useless if another library makes the call, such as a job queue with its own retries."""

    @property
    def code(self) -> str:
        """The blocks of the snippet without their indentation, separated by empty lines."""
        blocks = [self.snippet] if isinstance(self.snippet, str) else self.snippet
        return "\n\n".join(textwrap.dedent(block).strip() for block in blocks)

    @property
    def protocols(self) -> Protocols:
        """The protocols with which the code works."""
        candidates = self.only_protocols or self.libraries[0].protocols
        return tuple(each for each in candidates if all(each in library.protocols for library in self.libraries))

    @property
    def tested_with(self) -> str:
        """The libraries with their versions."""
        return " and ".join(f"{library.name} {library.version}" for library in self.libraries)
