"""Runs the command, or requests the URL, with which the user checks an invariant of their data."""

import asyncio
from http import HTTPStatus
from typing import Final

import aiohttp

from raftchaos.common.network.http_client import describe_request_error, http_session
from raftchaos.probes.jobs.commands import RunningCommand, user_command
from raftchaos.scan.history.deviations import ALREADY_BROKEN, Verification
from raftchaos.scan.model.cases import Gap, ScanStopped
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.proxies.tracer import now

_TIMEOUT_SECONDS: Final = 60.0
_MAX_TIMEOUTS: Final = 2
"""The number of timeouts after which a verification is not run again, since it would use up the time of the scan."""
_RETRY_PAUSE_SECONDS: Final = 0.25
_CHUNK_BYTES: Final = 64 * 1024


class Verifier:
    """Checks the invariant, and remembers the latest result.

    Args:
        source: A URL that must respond with 2xx, or a command that must exit with 0.
        settle_seconds: How long a new failure must last, since background work may still restore the invariant.
    """

    def __init__(self, source: str | tuple[str, ...], settle_seconds: float) -> None:
        self._source = source
        self._settle_seconds = settle_seconds
        self._timeout_count = 0
        self.latest = Outcome(OutcomeKind.GOOD)
        self.error_line = ""
        """The error message of the latest failure. It may contain the user's data, so it belongs in no report."""

    async def verify(self) -> Verification:
        """Check the invariant, and return the previous result together with the new one."""
        before = self.latest
        deadline = now() + self._settle_seconds
        while True:
            self.latest = await self._attempt()
            if self.latest.is_good or not before.is_good or now() >= deadline:
                return Verification(before, self.latest)
            await asyncio.sleep(_RETRY_PAUSE_SECONDS)

    async def require_invariant(self) -> None:
        """Raise `ScanStopped` if the invariant is still broken, since further trials would run on damaged data."""
        if not self.latest.is_good and (await self.verify()).gap is ALREADY_BROKEN:
            raise ScanStopped(Gap.INVARIANT_BROKEN)

    async def _attempt(self) -> Outcome:
        self.error_line = ""
        if self._timeout_count >= _MAX_TIMEOUTS:
            return Outcome(OutcomeKind.NO_RESPONSE)
        try:
            async with asyncio.timeout(_TIMEOUT_SECONDS):
                if isinstance(self._source, str):
                    return await self._request(self._source)
                return await self._run(self._source)
        except TimeoutError:
            self._timeout_count += 1
            return Outcome(OutcomeKind.NO_RESPONSE)
        except aiohttp.ClientError as error:
            self.error_line = describe_request_error(error)
            return Outcome(OutcomeKind.NO_CONNECTION)
        except OSError as error:
            self.error_line = str(error)
            return Outcome(OutcomeKind.EXCEPTION, detail=type(error).__name__)

    async def _request(self, url: str) -> Outcome:
        async with http_session() as session, session.get(url, allow_redirects=False) as response:
            is_good = HTTPStatus.OK <= response.status < HTTPStatus.MULTIPLE_CHOICES
            return Outcome(OutcomeKind.GOOD if is_good else OutcomeKind.BAD_STATUS, response.status)

    async def _run(self, arguments: tuple[str, ...]) -> Outcome:
        command = await RunningCommand.start(user_command(arguments))
        try:
            command.stdin.close()
            while await command.stdout.read(_CHUNK_BYTES):
                continue
            while command.exit_code is None:
                await command.wait_for_exit()
        finally:
            await command.stop()
        self.error_line = command.last_error_line
        return Outcome(OutcomeKind.EXIT_CODE if command.exit_code else OutcomeKind.GOOD, exit_code=command.exit_code)
