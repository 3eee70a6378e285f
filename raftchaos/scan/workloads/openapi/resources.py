"""Knows how a run gets a record for each variable in a path, and for each field that refers to one.

The search is recursive, and remembers its results. For `POST /orders/{id}/items` with a field `product_id`:

1. `goal_for` asks `_key` for the key of `{id}`, which is the value that names an order.
2. `_key` asks `result_of` for a working `POST /orders`, which starts again at 1. So parents precede their children.
3. `_created_key` picks the identifier from that response, and `_confirm` reads the order back to make sure of it.
4. `find_step` sends the request, and lets `_resolve` fill in `product_id`, with a product that is found as in 2.

A key comes from a link in the document, an operation that creates such a record, a name that the client chooses, or
the parent record. Only a read may also get an existing record: from a list, the account, or an example.

Records may refer to each other in a cycle. Whatever is being worked out therefore counts as unavailable to the search
below it, and a failure that may be due to this is not remembered.
"""

import contextlib
import dataclasses
import functools
from collections.abc import AsyncGenerator, Iterator, Mapping
from http import HTTPStatus
from typing import Final, NamedTuple

from raftchaos.probes.catalog.http_requests import Capture
from raftchaos.scan.inputs.openapi import intents, records
from raftchaos.scan.inputs.openapi.catalog import Catalog, is_same_collection, is_same_noun, noun_of
from raftchaos.scan.inputs.openapi.document import Operation, OperationOptions, PathVariable
from raftchaos.scan.inputs.openapi.drafts import Purpose, Reference
from raftchaos.scan.inputs.openapi.nouns import Words, has_word, names_identifier, words_of
from raftchaos.scan.inputs.openapi.values import UNIQUE, type_of
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.workloads.openapi import identifiers
from raftchaos.scan.workloads.openapi.attempts import GUESS, Attempts, Failure, Goal
from raftchaos.scan.workloads.openapi.grouping import likely_creator
from raftchaos.scan.workloads.openapi.identifiers import identifiers_of, same_field, values_in
from raftchaos.scan.workloads.openapi.steps import RunPair, Sender, Step, Value

_USER_NOUNS: Final = ("user", "owner", "author", "assignee", "creator", "member")
_DIRECTIONS: Final = ("to", "from")
_MAX_CANDIDATES: Final = 5
"""The number of a response's values that are tried for one variable."""
_WRONG_KEY_STATUSES: Final = (HTTPStatus.BAD_REQUEST, HTTPStatus.NOT_FOUND, HTTPStatus.UNPROCESSABLE_ENTITY)

_Roles = dict[Step, Words]
"""The records that one request refers to, each with the noun of the field that it is used for."""


class _Deletion(NamedTuple):
    """An operation that deletes the record which its last variable names, and what may create that record."""

    operation: Operation
    variable: PathVariable
    likely_creator: Operation | None
    collection_creators: list[Operation]


def _may_mean_user(noun: Words) -> bool:
    return bool(noun) and has_word(noun[-1], _USER_NOUNS)


def _noun_of_variable(variable: PathVariable) -> Words:
    """Return the kind of record that a variable names, judging by its collection or else by its own name."""
    return noun_of(variable.collection) or records.split_attribute(variable.name)[0]


def _is_numbered_within_parent(key: Value) -> bool:
    """Return whether both runs have created a record with the same identifier."""
    return key.claim is not None and not identifiers.varies(key)


class Resources:
    """The steps that have been found to create, list and delete each kind of record."""

    def __init__(self, catalog: Catalog, options: OperationOptions, attempts: Attempts, sender: Sender) -> None:
        self.catalog = catalog
        self._options = options
        self._attempts = attempts
        self._sender = sender
        self.runs = RunPair(sender)
        """The runs whose records serve to find out how others are created and named."""
        self.results: dict[Operation, Step | Failure] = {}
        """The result of each operation that was tried as a source of records."""
        self.deleters: dict[Step, Step | None] = {}
        """For a step that creates a record, the one that deletes it, or None if none works."""
        self._in_progress: set[Operation | str] = set()
        """The operations and the routes of the variables that are being worked out."""
        self._awaited: set[Operation | str] = set()
        """The entries of `_in_progress` that were needed meanwhile. A failure is not final while there are any."""
        self._second_creations: dict[Operation, Step | Failure] = {}
        self._keys: dict[str, Value | None] = {}
        """The value for each variable by its route."""
        self._record_reads: dict[Step, Step] = {}
        """For a step that creates a record, the one that reads it. That response may have more fields."""

    # ---- Operations

    async def goal_for(self, operation: Operation) -> Goal | Failure:
        """Return an operation with the records for its path, or the reason why it cannot or must not have any."""
        if operation.writes and not self._attempts.allow_writes:
            return Failure(Gap.WRITES_NOT_ALLOWED)
        purpose = self._purpose_of(operation)
        last = operation.variables[-1] if operation.variables else None
        # What the user has named may be read, and may get new records, but is not changed.
        changed = last if purpose in (Purpose.CHANGE, Purpose.ACT) else None
        chosen = {} if operation.writes else self._options.path_values
        values = {
            name: Value(chosen.get(name, constant), chosen.get(name, constant))
            for name, constant in operation.constants.items()
        }
        for variable in operation.variables:
            given = None if variable == changed else self._options.value_of(variable)
            value = await self._key(variable) if given is None else Value(given, given)
            if operation.writes and given is None and (value is None or not value.is_own):
                if intents.concerns_account(operation):
                    return Failure(Gap.OWN_ACCOUNT)
                return Failure(Gap.NO_RECORD if value is None else Gap.NOT_OWN_RECORD)
            values[variable.name] = value or GUESS
        if last is None or (last != changed and self._options.value_of(last)):
            is_part_of_account = intents.concerns_account(operation) and not self.catalog.has_item_path(operation)
            if purpose is Purpose.CREATE and is_part_of_account and not intents.signs_up(operation):
                return Failure(Gap.OWN_ACCOUNT)
            return Goal(operation, purpose, values)
        return Goal(operation, purpose, values, values[last.name])

    def failed_creator_of(self, operation: Operation) -> Operation | None:
        """Return the operation that should have created the outermost record that a path lacks, if one has failed."""
        for variable in operation.variables:
            creator = likely_creator(self.catalog, variable)
            key = self._keys.get(variable.route)
            has_record = (key is not None and key.is_own) or self._options.value_of(variable) is not None
            if creator is not None and not has_record and isinstance(self.results.get(creator), Failure):
                return creator
        return None

    def _purpose_of(self, operation: Operation) -> Purpose:
        if not operation.writes:
            return Purpose.READ
        if operation in self.catalog.creators:
            return Purpose.CREATE
        is_change = operation.method in ("PUT", "PATCH") or intents.updates_record(operation)
        return Purpose.CHANGE if is_change else Purpose.ACT

    async def result_of(self, operation: Operation) -> Step | Failure | None:
        """Return the step or the failure of an operation that creates or lists records, or None if it needs itself."""
        if operation in self.results:
            return self.results[operation]
        if operation in self._in_progress:
            self._awaited.add(operation)
            return None
        with self._working_out(operation):
            if operation.writes and self._attempts.allow_writes and not operation.variables:
                await self._working(self.catalog.readers.get(operation.route))  # The list shows the existing records.
            goal = await self.goal_for(operation)
            result = await self.find_step(goal)
            may_need_contents = operation.writes and isinstance(result, Failure) and result.may_depend_on_state
            if may_need_contents and await self._fill_records():
                result = await self.find_step(goal)
        if isinstance(result, Step) or result.reply is not None or not self._awaited:
            self.results[operation] = result
        return result

    async def _fill_records(self) -> bool:
        """Give the current records the known children that they lack, as a cart needs an item before it is ordered.

        Returns:
            Whether any child was added.
        """
        has_added = False
        for step in list(self.results.values()):
            if not isinstance(step, Step) or step.purpose is not Purpose.CREATE or step in self.runs.steps:
                continue
            if step.subject in self.runs.steps and await self.runs.send(step) is None:
                has_added = True
        return has_added

    @contextlib.contextmanager
    def _working_out(self, subject: Operation | str) -> Iterator[None]:
        self._in_progress.add(subject)
        yield
        self._in_progress.remove(subject)
        self._awaited.discard(subject)

    async def find_step(self, goal: Goal | Failure, runs: RunPair | None = None) -> Step | Failure:
        """Return a step that has worked in some runs, by default in those of this object."""
        if isinstance(goal, Failure):
            return goal
        return await self._attempts.find_step(goal, runs or self.runs, self._resolve)

    async def _working(self, operation: Operation | None) -> Step | None:
        """Return the step of an operation, or None if it has none."""
        result = None if operation is None else await self.result_of(operation)
        return result if isinstance(result, Step) else None

    async def account(self) -> Step | None:
        """Return the step that reads the account with which the scan has logged in, if there is one."""
        for reader in self._account_readers:
            if (step := await self._working(reader)) is not None:
                return step
        return None

    @functools.cached_property
    def _account_readers(self) -> list[Operation]:
        """The operations that may read the account, the most likely first."""
        readers = [reader for reader in self.catalog.readers.values() if intents.account_rank(reader) is not None]
        return sorted(readers, key=lambda reader: intents.account_rank(reader) or 0)

    def _means_user(self, noun: Words) -> bool:
        """Return whether a noun means a user. An `author` does not if there is a collection of authors."""
        has_collection = self.catalog.creators_named(noun[-1:], "") or self.catalog.lists_named(noun[-1:], "")
        return is_same_noun(noun[-1:], ("user",)) or (_may_mean_user(noun) and not has_collection)

    # ---- Variables

    async def _key(self, variable: PathVariable) -> Value | None:
        """Return the value for a variable: that of an own record if possible, and otherwise of an existing one."""
        if variable.route in self._keys:
            return self._keys[variable.route]
        if variable.route in self._in_progress:
            self._awaited.add(variable.route)
            return None
        with self._working_out(variable.route):
            key = await _first_usable(self._own_keys(variable)) or await _first_usable(self._existing_keys(variable))
        if (key is not None and key.is_own) or not self._awaited:
            self._keys[variable.route] = key
        return key

    async def _own_keys(self, variable: PathVariable) -> AsyncGenerator[Value | None]:
        """Yield the values for a variable that name a new record, or something that its new parent lists."""
        creators = self.catalog.creators_of(variable.collection)
        for link in self.catalog.links:
            if link.variable.route == variable.route and link.producer in self.catalog.creators:
                yield await self._linked_key(link, variable, creators)
        for creator in creators or self._creators_elsewhere(variable):
            if (step := await self._working(creator)) is not None:
                yield await self._created_key(step, variable)
        if not any(isinstance(self.results.get(creator), Step) for creator in creators):
            yield await self._chosen_key(variable)
        schema = self.catalog.schema_of(variable)
        for parent in await self._parent_steps(variable):
            yield next(values_in(parent, variable.name, _noun_of_variable(variable), schema, must_be_named=True), None)

    async def _linked_key(self, link: records.Link, variable: PathVariable, creators: list[Operation]) -> Value | None:
        """Return the key to which a link points. `creators` are those of the variable's collection."""
        step = await self._working(link.producer)
        key = None if step is None else step.captured(Capture(json_path=link.json_path))
        if step is None or key is None:
            return None
        # A field such as `courier` refers to a record, which the response need not have created.
        is_reference = is_same_noun(words_of("".join(link.keys[-1:])), noun_of(variable.collection))
        is_likely = link.producer in creators or not (creators or is_reference)
        return await self._confirm(step, variable, key, is_likely=is_likely)

    def _creators_elsewhere(self, variable: PathVariable) -> list[Operation]:
        """Return the operations at other paths that may create the records of a variable, the most likely first."""
        catalog = self.catalog
        own_noun = records.split_attribute(variable.name)[0]
        creators = catalog.creators_named(own_noun, variable.route)
        if not self._means_user(own_noun):
            creators += catalog.creators_named(_noun_of_variable(variable), variable.route)
        if variable.route in catalog.readers:
            # The path may look up a record of another collection, as `/users/by-name/{name}` and `/objects/{hash}` do.
            creators += catalog.creators_of(variable.collection.rpartition("/")[0])
            if not names_identifier(variable.name):
                for namesake in catalog.namesakes_of(variable):
                    creators += catalog.creators_of(namesake.collection)
        return list(dict.fromkeys(creators))

    async def _existing_keys(self, variable: PathVariable) -> AsyncGenerator[Value | None]:
        """Yield the values for a variable that come from a read or from the document."""
        for link in self.catalog.links:
            is_source = link.variable.route == variable.route and not link.producer.writes
            if is_source and (step := await self._working(link.producer)) is not None:
                yield step.captured(Capture(json_path=link.json_path))
        schema = self.catalog.schema_of(variable)
        own_noun = records.split_attribute(variable.name)[0]
        noun = _noun_of_variable(variable)
        account = await self.account()
        if account is not None and (self._means_user(own_noun) or self._means_user(noun)):
            yield next(values_in(account, variable.name, ("user",), schema), None)
        lists = self.catalog.lists_named(own_noun or noun, variable.route)
        for reader in dict.fromkeys([self.catalog.readers.get(variable.collection), *lists]):
            if (step := await self._working(reader)) is not None:
                yield next(values_in(step, variable.name, noun, schema), None)
        if account is not None and own_noun:
            yield same_field(account, variable.name)
        for example in self.catalog.examples_of(variable):
            yield Value(example, example)

    async def _parent_key(self, variable: PathVariable) -> Value | None:
        """Return the value of the variable that precedes another one, if it names an own record."""
        parent = self.catalog.parent_of(variable)
        key = None if parent is None else await self._key(parent)
        return key if key is not None and key.is_own else None

    async def _parent_steps(self, variable: PathVariable) -> list[Step]:
        key = await self._parent_key(variable)
        return [] if key is None or key.step is None else self._steps_of_record(key.step)

    def _steps_of_record(self, step: Step) -> list[Step]:
        """Return the steps whose responses describe the record that a step creates."""
        return [step, *filter(None, [self._record_reads.get(step)])]

    async def _created_key(self, step: Step, variable: PathVariable) -> Value | None:
        """Return the value for a variable that names the record which a step has created."""
        values = identifiers_of(self._steps_of_record(step), variable.name, self.catalog.schema_of(variable))
        # Records that are numbered within their parent have the same number in both runs. So has one that existed
        # before and was only attached, but a request with a new text cannot mean that.
        is_in_collection = is_same_collection(intents.collection_of(step.operation), variable.collection)
        if is_in_collection and identifiers.unique_texts(step) and await self._parent_key(variable):
            values = [value._replace(is_own=True) if _is_numbered_within_parent(value) else value for value in values]
        candidates = identifiers.distinct([*values, *identifiers.unlikely_identifiers(step)])
        candidates = [value for value in candidates if value.is_own or identifiers.varies(value)]
        likely = next((value for value in values if value in candidates), None)
        is_only_source = self.catalog.is_only_source(step.operation, variable)
        for candidate in candidates[:_MAX_CANDIDATES]:
            is_likely = candidate == likely and (is_only_source or records.is_unguessable(candidate.example))
            if (key := await self._confirm(step, variable, candidate, is_likely=is_likely)) is not None:
                return key
        return None

    async def _confirm(self, step: Step, variable: PathVariable, key: Value, *, is_likely: bool) -> Value | None:
        """Return a key marked as the run's own if it names the record that a step has created, or else None.

        Args:
            is_likely: Whether the names in the document say so. Otherwise only a unique text in the record proves it.
        """
        if not ((key.is_own or identifiers.varies(key)) and records.is_path_segment(key.example)):
            return None
        is_doubtful = identifiers.may_name_something_else(step, key, await self._parent_key(variable))
        read = await self._read_record(variable, key)
        if not isinstance(read, Step):
            is_accepted = read is None or read.status not in _WRONG_KEY_STATUSES
            return key if key.is_own and is_likely and is_accepted and not is_doubtful else None
        is_plausible = identifiers.agrees_with(step, read) or records.is_unguessable(key.example)
        has_nothing_to_compare = not (identifiers.unique_texts(step) or is_doubtful)
        if not (identifiers.has_unique_field(step, read) or (is_likely and (is_plausible or has_nothing_to_compare))):
            return None
        own_key = key if key.is_own else identifiers.proved_by_read(key, read)
        if own_key is not None:
            self._record_reads.setdefault(step, read)
        return own_key

    async def _with_key(self, operation: Operation, variable: PathVariable, key: Value) -> Goal | Failure:
        """Return the goal of an operation if a variable had a certain value."""
        earlier = {route: known_key for route, known_key in self._keys.items() if route == variable.route}
        self._keys[variable.route] = key
        try:
            return await self.goal_for(operation)
        finally:
            del self._keys[variable.route]
            self._keys |= earlier

    async def _read_record(self, variable: PathVariable, key: Value) -> Step | Failure | None:
        """Read the record with a key. Return None if the document has no such operation, or it lacks a parent."""
        reader = self.catalog.readers.get(variable.route)
        if reader is None or isinstance(goal := await self._with_key(reader, variable, key), Failure):
            return None
        path_values = {**goal.path_values, reader.variables[-1].name: key}  # The user may have named another record.
        return await self.find_step(dataclasses.replace(goal, path_values=path_values))

    async def _chosen_key(self, variable: PathVariable) -> Value | None:
        """Create a record under a new name, if the client chooses it, as with `PUT /buckets/{name}`."""
        for operation in self.catalog.by_route.get(variable.route, ()):
            if operation.method not in ("PUT", "POST"):
                continue
            schema = self.catalog.schema_of(operation.variables[-1], operation)
            if type_of(schema) != "string" or intents.is_destructive(operation) or intents.concerns_account(operation):
                continue
            template = "${uuid}" if str(schema.get("format")).startswith("uuid") else UNIQUE
            goal = await self._with_key(operation, variable, Value(template, template, is_own=True))
            if isinstance(goal, Failure) or not self._has_usable_parent(goal):
                continue
            if isinstance(step := await self.find_step(dataclasses.replace(goal, purpose=Purpose.CREATE)), Step):
                self.results[operation] = step
                return Value(template, step.samples[0].render(template), step, is_own=True)
        return None

    def _has_usable_parent(self, goal: Goal) -> bool:
        parents = goal.operation.variables[-2:-1]
        return all(goal.path_values[parent.name].is_own or self._options.value_of(parent) for parent in parents)

    # ---- References

    async def _resolve(self, goal: Goal, references: list[Reference]) -> Mapping[Reference, Value]:
        """Return the values of references. Two fields get different records, as the accounts of a transfer must."""
        values = {}
        roles: _Roles = {}
        if goal.purpose is Purpose.ACT and goal.has_own_subject and goal.subject and goal.subject.step:
            roles[goal.subject.step] = ()
        for reference in references:
            candidates = await self._candidates(goal, reference, roles)
            if reference.rank < len(candidates):
                values[reference] = candidates[reference.rank]
        return values

    async def _candidates(self, goal: Goal, reference: Reference, roles: _Roles) -> list[Value]:
        """Return the values that a field may get, the most likely first."""
        name = reference.name
        operation = goal.operation
        noun = records.split_attribute(name)[0]
        if in_path := [value for key, value in goal.path_values.items() if noun and words_of(key) == words_of(name)]:
            return in_path
        if reference.is_current_value:
            return self._current_values(goal, name)
        if not noun:
            return await self._own_identifiers(goal, reference) if names_identifier(name) else []
        is_new_key = any(is_same_noun(noun, words_of(segment)) for segment in operation.route.split("/")[-2:])
        if goal.purpose is Purpose.CREATE and is_new_key and not goal.has_own_subject:
            return []  # With the name of an existing record, `POST /variables` might overwrite that.
        if goal.subject is not None and goal.subject.step is not None and noun[-1] in _DIRECTIONS:
            roles.setdefault(goal.subject.step, ())  # The field is the other end of a relation.
        record_values = await self._records_for(reference, operation, roles)
        if operation.writes:
            return identifiers.distinct(record_values)
        account = await self.account() if self._means_user(noun) or names_identifier(name) else None
        if account is None:
            return identifiers.distinct(record_values)
        users = list(values_in(account, name, ("user",), reference.schema))[:1] if self._means_user(noun) else []
        return identifiers.distinct([*users, *(record_values or filter(None, [same_field(account, name)]))])

    async def _records_for(self, reference: Reference, referrer: Operation, roles: _Roles) -> list[Value]:
        """Return the values of one record that a field such as `team_id` may mean. A write gets only own ones."""
        name = reference.name
        near = referrer.route
        role = records.split_attribute(name)[0]
        noun = ("user",) if self._means_user(role) else tuple(word for word in role if word not in _DIRECTIONS)
        creators = self.catalog.creators_named(noun, near)
        variable = self.catalog.variable_for("_".join([*noun, "id"]), near)
        key = None if variable is None else await self._key(variable)
        if key is not None:  # The path has settled which kind of record it is, and whether the scan can create one.
            creators = [key.step.operation] if key.is_own and key.step is not None else []
        lists = [] if referrer.writes else self.catalog.lists_named(noun, near)
        for operation in (*creators, *lists):
            step = await self._working(operation)
            if step is not None and operation.writes and roles.setdefault(step, role) != role:
                step = await self._second_creation(operation)
            values = [] if step is None else identifiers_of(self._steps_of_record(step), name, reference.schema)
            values += [key] if key is not None and step is not None and key.step is step else []
            if values := [value for value in values if value.is_own or not operation.writes]:
                # A text names a record by its name or its URL, and not by its number.
                is_text = type_of(reference.schema) == "string"
                return sorted(values, key=lambda value: is_text and not isinstance(value.example, str))
        return []

    async def _own_identifiers(self, goal: Goal, reference: Reference) -> list[Value]:
        """Return the values for a field that is only called `id`, which never names an existing record.

        In `POST /albums/{id}/photos` it means a photo that was created elsewhere, and otherwise the subject.
        """
        operation = goal.operation
        source = None if goal.subject is None else goal.subject.step
        if goal.purpose is Purpose.CREATE:
            creators = self.catalog.creators_named(noun_of(operation.route), operation.route)
            creator = next(
                (candidate for candidate in creators if not candidate.variables and goal.has_own_subject), None
            )
            step = await self._working(creator)
            source = await self._second_creation(creator) if creator and step is source else step
        elif source is None:
            source = await self._creator_before(operation)
        values = [] if source is None else identifiers_of(self._steps_of_record(source), "id", reference.schema)
        is_doubtful = source is not None and any(
            identifiers.may_name_something_else(source, value, None) for value in values[:1]
        )
        return [value for value in values if value.is_own and not is_doubtful]

    def _current_values(self, goal: Goal, name: str) -> list[Value]:
        """Return a field of the record that an operation changes."""
        subject = None if goal.subject is None else goal.subject.step
        if subject is None:
            return []
        values = [*(same_field(step, name) for step in self._steps_of_record(subject)), subject.sent(name)]
        return [value for value in values if value is not None]

    async def _creator_before(self, operation: Operation) -> Step | None:
        """Return the step that creates a record in the collection of an operation such as `POST /orders/cancel`."""
        for collection in (operation.route, operation.route.rpartition("/")[0]):
            for creator in self.catalog.creators_of(collection):
                if (step := await self._working(creator)) is not None:
                    return step
        return None

    async def _second_creation(self, creator: Operation) -> Step | None:
        """Return another step of a creation, for a request that names two records of one kind."""
        if creator not in self._second_creations:
            self._second_creations[creator] = Failure(Gap.NO_RECORD)
            self._second_creations[creator] = await self.find_step(await self.goal_for(creator))
        result = self._second_creations[creator]
        return result if isinstance(result, Step) else None

    # ---- Clean-up

    async def clean_up(self) -> None:
        """Delete the records of this object's runs, the newest first, and so learn the step that deletes each."""
        for step in reversed([sent for sent in self.runs.steps if sent.operation.writes]):
            if step not in self.deleters:
                self.deleters[step] = await self._find_deleter(step)
            elif (deleter := self.deleters[step]) is not None:
                await self.runs.send(deleter)
        self.runs = RunPair(self._sender)

    @functools.cached_property
    def _deletions(self) -> list[_Deletion]:
        deletions = []
        for operation in self.catalog.operations:
            if operation.variables and intents.deletes_record(operation):
                variable = operation.variables[-1]
                creators = self.catalog.creators_of(variable.collection)
                deletions.append(_Deletion(operation, variable, likely_creator(self.catalog, variable), creators))
        return deletions

    async def _find_deleter(self, step: Step) -> Step | None:
        """Delete the record that a step has created, and return the step that has done so, if any works."""
        for operation, variable, creator, collection_creators in self._deletions:
            key = self._keys.get(variable.route)
            if key is None and creator is step.operation:
                key = await self._key(variable)
            if key is None or key.step is not step:
                is_same_kind = key is not None and key.step is not None and key.step.operation is step.operation
                if not (is_same_kind or step.operation in collection_creators):
                    continue
                key = await self._created_key(step, variable)
            if key is not None and key.is_own:
                deleter = await self.find_step(await self._with_key(operation, variable, key))
                if isinstance(deleter, Step):
                    return deleter
        return None


async def _first_usable(keys: AsyncGenerator[Value | None]) -> Value | None:
    async with contextlib.aclosing(keys):
        return await anext((key async for key in keys if key and records.is_path_segment(key.example)), None)
