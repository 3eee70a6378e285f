"""Gives the operations on the caller's account a flow, in which a new account signs up and logs in.

The scan never changes the account that it uses. The requests of this flow have the new account's token in the place
of that account's, so that they cannot reach it.
"""

from collections.abc import Iterable
from typing import NamedTuple

from raftchaos.probes.catalog.http_requests import Capture, split_origin
from raftchaos.scan.inputs.openapi import intents, security
from raftchaos.scan.inputs.openapi.document import Document, Operation, route_of
from raftchaos.scan.inputs.openapi.drafts import Purpose
from raftchaos.scan.inputs.openapi.nouns import words_of
from raftchaos.scan.inputs.openapi.security import TokenRequest
from raftchaos.scan.workloads.http.login import TokenLogin
from raftchaos.scan.workloads.openapi import identifiers
from raftchaos.scan.workloads.openapi.attempts import Goal
from raftchaos.scan.workloads.openapi.flows import MAX_CONTENTS, Flow
from raftchaos.scan.workloads.openapi.resources import Resources
from raftchaos.scan.workloads.openapi.steps import Step, Value, declare


class NewAccount(NamedTuple):
    """An account that each run creates."""

    sign_up: Step
    login: Step
    read: Step
    """The step that shows the account to its owner."""
    name: Value
    headers: dict[str, Value]

    def sign_up_flow(self, origin: str) -> Flow:
        """Return a flow that signs up, logs in and reads the account. Only the sign-up gets faults.

        The later steps show whether damage lasts. They run after a refused sign-up too, which is safe because the login
        succeeds only with this run's password, and only a read follows.
        """
        steps = (self.sign_up, self.login, self.read)
        declared = declare(origin, steps, [self.sign_up])
        roles = tuple(role._replace(needed_positions=role.needed_positions - {0}) for role in declared.roles)
        return Flow(declared._replace(roles=roles), steps, [self.sign_up])

    def goals_for(self, document: Document, operations: Iterable[Operation]) -> list[Goal]:
        """Return the goals for those operations that can concern only this account."""
        goals = []
        for operation in operations:
            # An operation that needs no login cannot be about its caller.
            is_doubtful = intents.is_destructive(operation) and not security.is_protected(document, operation)
            path_values = {
                variable.name: value for variable in operation.variables if (value := self._own_value(variable.name))
            }
            if (
                operation is not self.login.operation
                and len(path_values) == len(operation.variables)
                and not is_doubtful
            ):
                purpose = Purpose.CHANGE if operation.method in ("PUT", "PATCH") else Purpose.ACT
                path_values |= {name: Value(constant, constant) for name, constant in operation.constants.items()}
                goals.append(Goal(operation, purpose, path_values, self.name, self.headers))
        return goals

    def _own_value(self, name: str) -> Value | None:
        value = self.sign_up.sent(name)
        return value if value is not None and value.is_own else None

    async def create_possessions(self, resources: Resources) -> list[Step]:
        """Return steps that give this account some records, so that its deletion has something to remove."""
        steps: list[Step] = []
        for creator in resources.catalog.creators:
            if len(steps) == MAX_CONTENTS or creator.variables or intents.signs_up(creator):
                continue
            # The records that a creation refers to would belong to the user's account.
            if isinstance(result := await resources.result_of(creator), Step) and not result.needs:
                step = await resources.find_step(Goal(creator, Purpose.CREATE, headers=self.headers))
                steps += [step] if isinstance(step, Step) else []
        return steps


async def create_account(
    document: Document, login: TokenLogin, resources: Resources, *, is_dry_run: bool
) -> NewAccount | None:
    """Return an account that can sign up and log in as the user's does, or None if there is no such way."""
    source = login.source
    results = [
        await resources.result_of(creator) for creator in resources.catalog.creators if intents.signs_up(creator)
    ]
    sign_up = next((step for step in results if isinstance(step, Step)), None)
    reader = await resources.account()
    if sign_up is None or reader is None or not isinstance(source, TokenRequest) or not source.user_fields:
        return None
    route = route_of(split_origin(source.url)[1])
    operation = next(
        (
            candidate
            for candidate in resources.catalog.operations
            if candidate.method == "POST" and candidate.route == route
        ),
        None,
    )
    inputs = {"".join(words_of(name)): sign_up.sent(name) for name in sign_up.inputs}
    is_email = "@" in source.fields[source.user_fields[0]]
    name = next(filter(None, map(inputs.get, ("email",) if is_email else ("username", "login", "name"))), None)
    password = inputs.get("password") or inputs.get("password1")
    if operation is None or name is None or not name.is_own or password is None or login.placement.location != "header":
        return None
    step = Step(operation, source.as_step(str(name.template), str(password.template)), needs=(sign_up,))
    runs = resources.runs
    issued = None if await runs.send(step) else security.find_token(step.samples[0].response.text)
    token = None if issued is None else step.captured(Capture(json_path=issued.json_path))
    if token is None or not identifiers.varies(token):
        return None
    headers = {login.placement.name: token._replace(template=f"{login.placement.prefix}{token.template}")}
    read = await resources.find_step(Goal(reader.operation, Purpose.READ, headers=headers))
    current_name = str(step.samples[0].render(name.template))
    if not isinstance(read, Step) or not (is_dry_run or current_name in read.samples[0].response.text.lower()):
        return None
    return NewAccount(sign_up, step, read, name, headers)
