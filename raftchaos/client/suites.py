"""The client's methods for suites and their runs."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from raftchaos.client.base import ClientBase, path_segment, random_id
from raftchaos.client.messages.cluster import RemovalResponse
from raftchaos.client.transport import ATTEMPT_TIMEOUT_SECONDS, PREFIX, ApiRequest
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.schema.api_body import ApiResponse
from raftchaos.faults.results.service_map import DEFAULT_WATCH_SECONDS
lazy from raftchaos.client.messages.suite_plans import SuitePlanBody, SuitePlanView, SuiteProposal, SuiteProposalBody
lazy from raftchaos.client.messages.suites import (
    CancelSuiteRunBody,
    SaveSuiteBody,
    StartSuiteBody,
    SuiteDocument,
    SuiteMatrix,
    SuiteRunBody,
    SuiteRunRow,
    SuiteRuns,
    SuiteRunView,
    Suites,
    SuiteView,
)
lazy from raftchaos.faults.spec.traffic_access import Consent

# The methods import these when they are called, because `status` and `halt` need none of them and must start quickly.

_MAX_REPORT_BYTES: Final = 128 * 1024 * 1024
"""Enough for the JSON of all tasks that a cluster keeps."""
_REPORT_TIMEOUT_SECONDS: Final = 60.0
"""A peer may collect the details of the tasks for 15 s, and then has to render them."""
_PLAN_TIMEOUT_SECONDS: Final = 20.0
"""A busy peer may need several seconds to plan thousands of cells."""


class SuiteCalls(ClientBase):
    """The methods of `Client` for suites. They raise NotFound for an unknown suite or run."""

    async def save_suite(
        self,
        document: Mapping[str, Any],
        *,
        impersonation: Impersonation | None = None,
        may_replace: bool = False,
        replaced_digest: str | None = None,
        former_name: str | None = None,
    ) -> SuiteView:
        """Save a suite. If it names a service that the cluster has never seen, the nodes watch for a few seconds first.

        Args:
            document: A parsed `ChaosSuite` document.
            impersonation: The user on whose behalf the caller saves the suite.
            may_replace: Whether it replaces a different suite of the same name, instead of raising Conflict.
            replaced_digest: The digest from `suite_document`. The suite replaces only that one, or raises Conflict.
            former_name: An earlier name of a Kubernetes resource's suite, whose schedule and runs it takes over.
        """
        body = SaveSuiteBody(document, impersonation, may_replace, replaced_digest, former_name)
        return await self._post_watching("/suites", SuiteView, body, DEFAULT_WATCH_SECONDS)

    async def suites(self) -> tuple[SuiteView, ...]:
        """Return all saved suites, sorted by name."""
        return (await self._get_planned("/suites", Suites)).suites

    async def suite(self, name: str, *, strong: bool = False) -> SuiteView:
        """Return a saved suite with its runs. If `strong` is true, the read is linearizable."""
        return await self._get_planned(f"/suites/{path_segment(name)}", SuiteView, strong=strong)

    async def suite_document(self, name: str, *, strong: bool = False) -> SuiteDocument:
        """Return a saved suite as a ChaosSuite that can be edited, with the digest that `save_suite` takes."""
        return await self._get(f"/suites/{path_segment(name)}/document", SuiteDocument, strong=strong, fresh=True)

    async def suite_matrix(
        self, name: str, *, strong: bool = False, before_first_run: bool = False
    ) -> SuiteRunView | None:
        """Return the latest result of each cell that a saved suite has now, or None if it has not run.

        With `before_first_run`, such a suite has a matrix too, with the results that other runs have got for its cells.
        """
        query = {"beforeFirstRun": "true"} if before_first_run else {}
        path = f"/suites/{path_segment(name)}/matrix"
        return (await self._get_planned(path, SuiteMatrix, query, strong=strong)).matrix

    async def suite_report(self, name: str, form: str = "html") -> str:
        """Return the report of that standing matrix, in one of the formats of `suite_run_report`."""
        return await self._get_report(f"/suites/{path_segment(name)}/report", form)

    async def plan_suite(self, suite: str | Mapping[str, Any], *, cell: str | None = None) -> SuitePlanView:
        """Return the cells of a suite, and what it leaves out. Nothing is watched or changed.

        Args:
            suite: The name of a saved suite, or a parsed `ChaosSuite` document.
            cell: The name of a planned cell, whose experiment the result then holds.
        """
        if isinstance(suite, str):
            return await self._get_planned(f"/suites/{path_segment(suite)}/plan", SuitePlanView, {"cell": cell or ""})
        body = SuitePlanBody(document=suite, cell=cell)
        return await self._post_document("/suite-plans", SuitePlanView, body, _PLAN_TIMEOUT_SECONDS)

    async def propose_suite(
        self,
        document: Mapping[str, Any] | None = None,
        *,
        name: str | None = None,
        allow: Sequence[Consent] = (),
        seconds: int = DEFAULT_WATCH_SECONDS,
    ) -> SuiteProposal:
        """Watch the running system, and return a new suite or `document` with all that is untested added to it."""
        body = SuiteProposalBody(document=document, name=name, allow=tuple(allow), seconds=seconds)
        return await self._post_watching("/discovery/suite", SuiteProposal, body, seconds)

    async def suspend_suite(self, name: str) -> SuiteView:
        """Suspend the schedule of a suite."""
        return await self._post(f"/suites/{path_segment(name)}/suspend", SuiteView)

    async def resume_suite(self, name: str) -> SuiteView:
        """Resume the schedule of a suite. Start times that it missed while suspended are skipped."""
        return await self._post(f"/suites/{path_segment(name)}/resume", SuiteView)

    async def remove_suite(self, name: str) -> None:
        """Delete a suite. Runs that it has started continue."""
        await self._delete(f"/suites/{path_segment(name)}", RemovalResponse)

    async def start_suite(
        self,
        name: str,
        *,
        run_id: str | None = None,
        attended: bool = False,
        resume: bool = False,
        repaired: Sequence[str] = (),
    ) -> SuiteRunView:
        """Run a saved suite now. The other arguments and the errors are those of `run_suite`."""
        body = StartSuiteBody(id=run_id or random_id(name), attended=attended, resume=resume, repaired=tuple(repaired))
        return await self._post(f"/suites/{path_segment(name)}/start", SuiteRunView, body)

    async def run_suite(
        self,
        document: Mapping[str, Any],
        *,
        run_id: str | None = None,
        attended: bool = False,
        resume: bool = False,
        repaired: Sequence[str] = (),
        impersonation: Impersonation | None = None,
    ) -> SuiteRunView:
        """Run a suite without saving it. The run waits for any earlier one.

        Args:
            document: A parsed `ChaosSuite` document.
            run_id: The ID of the run. By default, one is generated from the document's name.
            attended: Whether experiments start only while the caller keeps calling `renew_suite_run`.
            resume: Whether to continue the latest run, if that is incomplete and less than a day old.
            repaired: The services that an experiment has left broken, and that work as intended.
            impersonation: The user on whose behalf the caller submits.

        Raises:
            InvalidDocument: The suite or one of its experiments is invalid.
            Halted: An emergency stop is in force.
            Refused: A freeze is in effect, or the cluster has no room for the run.
        """
        metadata = document.get("metadata")
        body = SuiteRunBody(
            document=document,
            id=run_id or random_id(metadata.get("name") if isinstance(metadata, Mapping) else None),
            attended=attended,
            resume=resume,
            repaired=tuple(repaired),
            impersonation=impersonation,
        )
        return await self._post_watching("/suite-runs", SuiteRunView, body, DEFAULT_WATCH_SECONDS)

    async def suite_runs(self, suite: str | None = None) -> tuple[SuiteRunRow, ...]:
        """Return the kept and the unfinished runs of one suite, saved or not, or of all. The newest is first."""
        return (await self.suite_run_list(suite)).runs

    async def suite_run_list(self, suite: str | None = None) -> SuiteRuns:
        """Return the runs of `suite_runs` together with the cluster's time."""
        return await self._get_planned("/suite-runs", SuiteRuns, {"suite": suite or ""})

    async def suite_run(self, run_id: str, *, strong: bool = False) -> SuiteRunView:
        """Return a suite run with its cells. If `strong` is true, the read is linearizable."""
        return await self._get_planned(f"/suite-runs/{path_segment(run_id)}", SuiteRunView, strong=strong)

    async def suite_run_report(self, run_id: str, form: str = "html") -> str:
        """Return the report of a suite run in a format: "html", "markdown", "junit" or "json"."""
        return await self._get_report(f"/suite-runs/{path_segment(run_id)}/report", form)

    async def renew_suite_run(self, run_id: str) -> SuiteRunView:
        """Renew the lease of an attended run, which is due every `SUITE_RENEWAL_SECONDS`, and return the run."""
        return await self._post(f"/suite-runs/{path_segment(run_id)}/renew", SuiteRunView)

    async def cancel_suite_run(self, run_id: str, *, reason: str = "", keep_task: bool = False) -> SuiteRunView:
        """Let a run start no further task, and cancel its current one unless `keep_task` is set.

        The response names that task in `progress`, so that the caller can have its reverts confirmed.
        """
        body = CancelSuiteRunBody(reason, keep_task)
        return await self._post(f"/suite-runs/{path_segment(run_id)}/cancel", SuiteRunView, body)

    async def _get_planned[A: ApiResponse](
        self, path: str, response_type: type[A], params: Mapping[str, str] | None = None, *, strong: bool = False
    ) -> A:
        """Send a GET request for which the peer may have to plan the cells of suites."""
        return await self._get(
            path, response_type, params, strong=strong, fresh=True, attempt_timeout=ATTEMPT_TIMEOUT_SECONDS
        )

    async def _get_report(self, path: str, form: str) -> str:
        query = {"format": form, "atLeast": str(self._transport.highest_seen_index)}
        text: str = await self._transport.call(
            ApiRequest("GET", PREFIX + path, query, text=True, max_bytes=_MAX_REPORT_BYTES, accepts_gzip=True),
            attempt_timeout=_REPORT_TIMEOUT_SECONDS,
            timeout=_REPORT_TIMEOUT_SECONDS,
        )
        return text
