"""Looks up which operations of a document create, list, read and delete each kind of record, judging by their paths."""

from __future__ import annotations

import contextlib
import functools
import itertools
from collections.abc import Iterable, Sequence
from typing import Final

from raftchaos.scan.inputs.openapi import intents, records
from raftchaos.scan.inputs.openapi.document import (
    Document,
    Json,
    Operation,
    PathVariable,
    UnusableDefinitionError,
)
from raftchaos.scan.inputs.openapi.drafts import body_description, stated_values
from raftchaos.scan.inputs.openapi.nouns import Words, is_plural, is_same_word, shared_ending, words_of
from raftchaos.scan.inputs.openapi.values import described_values, type_of

_MAX_MATCHES: Final = 4
"""The number of collections that are tried for one noun."""
_METHOD_VERBS: Final = frozenset(
    ["create", "add", "new", "get", "info", "detail", "show", "update", "edit", "delete", "remove"]
)
"""The words that say in a path what the method says in others, as in `/todos/delete/{id}` and `/createTodo`."""


def _segments_of(route: str) -> list[Words]:
    """Return the words of each segment of a route, without verbs. A variable stays as it is."""
    segments = (("{}",) if segment == "{}" else words_of(segment) for segment in route.split("/"))
    return [nouns for words in segments if (nouns := tuple(word for word in words if word not in _METHOD_VERBS))]


def noun_of(route: str) -> Words:
    """Return the kind of record that the end of a route names. It is empty if that is a variable."""
    return next((words for words in _segments_of(route)[-1:] if words != ("{}",)), ())


def record_noun(operation: Operation) -> Words:
    """Return the kind of record that an operation creates, lists or reads."""
    return noun_of(intents.collection_of(operation)) or words_of(operation.route)[-1:]


def is_same_collection(first: str, second: str) -> bool:
    """Return whether two routes differ at most in their verbs and their number, as `/users` and `/user/add` do."""
    first_words = list(itertools.chain(*_segments_of(first)))
    second_words = list(itertools.chain(*_segments_of(second)))
    return len(first_words) == len(second_words) and all(map(is_same_word, first_words, second_words, strict=False))


def is_same_noun(first: Words, second: Words) -> bool:
    """Return whether two names differ at most in their number and in the spaces between their words."""
    return bool(first) and is_same_word("".join(first), "".join(second))


def _distance(route: str, near: str) -> tuple[int, int]:
    """Return a sort key that prefers the routes which share most leading segments with `near`, and then short ones."""
    shared_segments = itertools.takewhile(bool, map(str.__eq__, route.split("/"), near.split("/"), strict=False))
    return -len(list(shared_segments)), len(route)


class Catalog:
    """An index of the operations that may be sent."""

    def __init__(self, document: Document, operations: Sequence[Operation]) -> None:
        self._document = document
        self.operations = operations
        self.links = [link for link in records.links_of(document) if link.producer in operations]
        self.readers = {operation.route: operation for operation in operations if operation.method == "GET"}
        """The GET operations by their routes."""
        self._variables = {
            variable.route: (variable, owner) for owner in document.operations for variable in owner.variables
        }
        """For each route that ends with a variable, that variable and one of the operations that have it."""
        self.creators = [operation for operation in operations if self._is_creator(operation)]

    def _is_creator(self, operation: Operation) -> bool:
        is_linked = operation.method == "POST" and any(link.producer is operation for link in self.links)
        if is_linked and not operation.variables and not intents.is_destructive(operation):
            return True
        has_list = any(other.method == "GET" and other.route == operation.route for other in self._document.operations)
        return intents.appears_to_create(operation, has_item_path=self.has_item_path(operation), has_list=has_list)

    def has_item_path(self, creator: Operation) -> bool:
        """Return whether any path names a single record of the collection to which an operation would add."""
        collection = intents.collection_of(creator)
        return any(is_same_collection(collection, variable.collection) for variable, _ in self._variables.values())

    def has_collection(self, noun: Words) -> bool:
        """Return whether a name ends with a kind of record that the document has, even in an excluded operation."""
        return any(shared_ending(noun, collection) for collection in self._collection_nouns)

    @functools.cached_property
    def _collection_nouns(self) -> set[Words]:
        nouns = {noun_of(variable.collection) for variable, _ in self._variables.values()}
        for operation in self._document.operations:
            noun = noun_of(intents.collection_of(operation))
            if operation in self.creators or (noun and is_plural(noun[-1])):
                nouns.add(noun)
        return nouns - {()}

    def is_key_of(self, operation: Operation, field_name: str) -> bool:
        """Return whether a path names the records of an operation's collection by a field, as `/rates/{currency}`."""
        collection = intents.collection_of(operation)
        for variable, _ in self._variables.values():
            if is_same_collection(collection, variable.collection):
                names = (words_of(variable.name), records.split_attribute(variable.name)[0])
                if words_of(field_name) in names:
                    return True
        return False

    def creators_of(self, collection: str) -> list[Operation]:
        """Return the operations that add to the collection with some route."""
        return [creator for creator in self.creators if is_same_collection(intents.collection_of(creator), collection)]

    def creators_named(self, noun: Words, near: str) -> list[Operation]:
        """Return the operations that create some kind of record. The best match, nearest to a route, is first."""
        return _with_noun(self.creators, noun, near)

    def lists_named(self, noun: Words, near: str) -> list[Operation]:
        """Return the operations without variables that list some kind of record, ordered as in `creators_named`."""
        return _with_noun((reader for reader in self.readers.values() if not reader.variables), noun, near)

    def is_only_source(self, creator: Operation, variable: PathVariable) -> bool:
        """Return whether an operation is the only one that could create the records of a variable."""
        if is_same_collection(intents.collection_of(creator), variable.collection):
            return True
        noun = noun_of(variable.collection)
        collections = {
            other.collection for other, _ in self._variables.values() if shared_ending(noun, noun_of(other.collection))
        }
        is_same_kind = is_same_noun(noun, noun_of(intents.collection_of(creator)))
        has_own_list = variable.collection in self.readers
        return (
            is_same_kind and not has_own_list and len(collections) == 1 and self.creators_named(noun, "") == [creator]
        )

    def parent_of(self, variable: PathVariable) -> PathVariable | None:
        """Return the variable that precedes another one in its path."""
        parent = self._variables.get(variable.collection.rpartition("{}")[0] + "{}")
        return None if parent is None else parent[0]

    def variable_for(self, field_name: str, near: str) -> PathVariable | None:
        """Return the nearest variable that means the same as a field, as `/orders/{id}` does for `order_id`."""
        noun = records.split_attribute(field_name)[0]
        matching = (
            variable
            for variable, _ in self._variables.values()
            if is_same_noun(noun, noun_of(variable.collection))
            or is_same_noun(noun, records.split_attribute(variable.name)[0])
        )
        return min(matching, key=lambda variable: _distance(variable.route, near), default=None)

    def schema_of(self, variable: PathVariable, operation: Operation | None = None) -> Json:
        """Return the flattened schema of a variable in an operation, by default in any. It is empty if unusable."""
        known_variable, owner = (variable, operation) if operation else self._variables[variable.route]
        parameter = owner.parameters.get(("path", known_variable.name), {})
        try:
            return {**parameter, **self._document.flatten(parameter.get("schema", parameter))}
        except UnusableDefinitionError:
            return {}

    def scalar_fields_of(self, operation: Operation) -> list[str]:
        """Return the names of the texts and numbers that the body of an operation may have."""
        names = []
        with contextlib.suppress(UnusableDefinitionError):
            description = body_description(self._document, operation)[1]
            for name, node in self._document.flatten(description.get("schema"))["properties"].items():
                schema = self._document.flatten(node)
                if type_of(schema) in ("string", "integer", "number") and not schema.get("readOnly"):
                    names.append(name)
        return names

    def namesakes_of(self, variable: PathVariable) -> list[PathVariable]:
        """Return some other variables with the same name, which may stand for the same records."""
        others = (
            other
            for other, _ in self._variables.values()
            if other.name == variable.name and other.route != variable.route
        )
        with_creator = (other for other in others if self.creators_of(other.collection))
        return sorted(with_creator, key=lambda other: _distance(other.route, variable.route))[:_MAX_MATCHES]

    def examples_of(self, variable: PathVariable) -> list[str]:
        """Return the values that the document shows for a variable."""
        schema = self.schema_of(variable)
        described = described_values(schema)
        if words_of(variable.name)[-1:] in (("type",), ("format",)):
            described += described_values(self._variables[variable.route][1].definition)
        return [*map(str, stated_values(self._document, schema)), *described]


def _with_noun(operations: Iterable[Operation], noun: Words, near: str) -> list[Operation]:
    def rank(operation: Operation) -> tuple[int, int, int]:
        route = intents.collection_of(operation)
        return -shared_ending(noun, words_of(route)), *_distance(route, near)

    matching = (operation for operation in operations if shared_ending(noun, noun_of(intents.collection_of(operation))))
    return sorted(matching, key=rank)[:_MAX_MATCHES]
