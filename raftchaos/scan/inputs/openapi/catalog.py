"""Looks up which operations of a document create, list, read and delete each kind of record, judging by their paths."""

import contextlib
import functools
import itertools
from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Sequence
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
from raftchaos.scan.inputs.openapi.nouns import (
    EndingIndex,
    Words,
    is_plural,
    is_same_word,
    shared_ending,
    stem_of,
    words_of,
)
from raftchaos.scan.inputs.openapi.values import described_values, type_of

_MAX_MATCHES: Final = 4
"""The number of collections that are tried for one noun."""
_METHOD_VERBS: Final = frozenset(
    ["create", "add", "new", "get", "info", "detail", "show", "update", "edit", "delete", "remove"]
)
"""The words that say in a path what the method says in others, as in `/todos/delete/{id}` and `/createTodo`."""
_CACHED_ROUTES: Final = 16_384


@functools.lru_cache(maxsize=_CACHED_ROUTES)
def _segments_of(route: str) -> Sequence[Words]:
    """Return the words of each segment of a route, without verbs. A variable stays as it is."""
    segments = (("{}",) if segment == "{}" else words_of(segment) for segment in route.split("/"))
    return [nouns for words in segments if (nouns := tuple(word for word in words if word not in _METHOD_VERBS))]


def noun_of(route: str) -> Words:
    """Return the kind of record that the end of a route names. It is empty if that is a variable."""
    return next((words for words in _segments_of(route)[-1:] if words != ("{}",)), ())


def record_noun(operation: Operation) -> Words:
    """Return the kind of record that an operation creates, lists or reads."""
    return _collection_noun(operation) or words_of(operation.route)[-1:]


def is_same_collection(first: str, second: str) -> bool:
    """Return whether two routes differ at most in their verbs and their number, as `/users` and `/user/add` do."""
    first_words = list(itertools.chain(*_segments_of(first)))
    second_words = list(itertools.chain(*_segments_of(second)))
    return len(first_words) == len(second_words) and all(map(is_same_word, first_words, second_words, strict=False))


def _collection_key(route: str) -> Words:
    """Return a key that all routes of the same collection share."""
    return tuple(map(stem_of, itertools.chain(*_segments_of(route))))


def _noun_key(noun: Words) -> str:
    """Return a key that all spellings of the same noun share."""
    return stem_of("".join(noun))


def _grouped[T, K: Hashable](items: Iterable[T], keys_of: Callable[[T], Iterable[K]]) -> dict[K, list[T]]:
    """Return the items that have each key, in their original order."""
    groups: defaultdict[K, list[T]] = defaultdict(list)
    for item in items:
        for key in keys_of(item):
            groups[key].append(item)
    return dict(groups)


def _collection_noun(operation: Operation) -> Words:
    return noun_of(intents.collection_of(operation))


def _nouns_of(variable: PathVariable) -> tuple[Words, Words]:
    """Return the kinds of record that a variable's collection and its own name suggest."""
    return noun_of(variable.collection), records.split_attribute(variable.name)[0]


def is_same_noun(first: Words, second: Words) -> bool:
    """Return whether two names differ at most in their number and in the spaces between their words."""
    return bool(first) and is_same_word("".join(first), "".join(second))


def _distance(route: str, near: str) -> tuple[int, int]:
    """Return a sort key that prefers the routes which share most leading segments with `near`, and then short ones."""
    shared_segments = itertools.takewhile(bool, map(str.__eq__, route.split("/"), near.split("/"), strict=False))
    return -len(list(shared_segments)), len(route)


class Catalog:
    """An index of the operations that may be sent.

    Names are looked up by coarse keys, and only the few candidates with the same key are compared exactly.
    """

    def __init__(self, document: Document, operations: Sequence[Operation]) -> None:
        self._document = document
        self.operations = operations
        selected = set(operations)
        self.links = [link for link in records.links_of(document) if link.producer in selected]
        self.readers = {operation.route: operation for operation in operations if operation.method == "GET"}
        """The GET operations by their routes."""
        self.by_route = _grouped(operations, lambda operation: [operation.route])
        """The operations of each route."""
        self._variables = {
            variable.route: (variable, owner) for owner in document.operations for variable in owner.variables
        }
        """For each route that ends with a variable, that variable and one of the operations that have it."""
        variables = [variable for variable, _ in self._variables.values()]
        self._variables_by_collection = _grouped(variables, lambda variable: [_collection_key(variable.collection)])
        self._variables_by_name = _grouped(variables, lambda variable: [variable.name])
        self._variables_by_noun = _grouped(variables, lambda variable: set(map(_noun_key, _nouns_of(variable))))
        self._variables_by_ending = EndingIndex(variables, lambda variable: noun_of(variable.collection))
        self._readable_routes = {operation.route for operation in document.operations if operation.method == "GET"}
        self._link_producers = {link.producer for link in self.links}
        self.creators: Collection[Operation] = dict.fromkeys(filter(self._is_creator, operations))
        """The operations that create records, in their order."""
        self._creators_by_collection = _grouped(
            self.creators, lambda creator: [_collection_key(intents.collection_of(creator))]
        )
        self._creators_by_noun = _grouped(self.creators, lambda creator: [_noun_key(record_noun(creator))])
        self._creators_by_ending = EndingIndex(self.creators, _collection_noun)
        lists = (reader for reader in self.readers.values() if not reader.variables)
        self._lists_by_ending = EndingIndex(lists, _collection_noun)

    def _is_creator(self, operation: Operation) -> bool:
        is_linked = operation.method == "POST" and operation in self._link_producers
        if is_linked and not operation.variables and not intents.is_destructive(operation):
            return True
        has_list = operation.route in self._readable_routes
        return intents.appears_to_create(operation, has_item_path=self.has_item_path(operation), has_list=has_list)

    def has_item_path(self, creator: Operation) -> bool:
        """Return whether any path names a single record of the collection to which an operation would add."""
        return bool(self._variables_of(intents.collection_of(creator)))

    def _variables_of(self, collection: str) -> list[PathVariable]:
        """Return the variables that name a record of the collection with some route."""
        candidates = self._variables_by_collection.get(_collection_key(collection), ())
        return [variable for variable in candidates if is_same_collection(collection, variable.collection)]

    def has_collection(self, noun: Words) -> bool:
        """Return whether a name ends with a kind of record that the document has, even in an excluded operation."""
        return bool(self._collection_nouns.matching(noun))

    @functools.cached_property
    def _collection_nouns(self) -> EndingIndex[Words]:
        nouns = {noun_of(variable.collection) for variable, _ in self._variables.values()}
        for operation in self._document.operations:
            noun = _collection_noun(operation)
            if operation in self.creators or (noun and is_plural(noun[-1])):
                nouns.add(noun)
        return EndingIndex(nouns, lambda noun: noun)

    def is_key_of(self, operation: Operation, field_name: str) -> bool:
        """Return whether a path names the records of an operation's collection by a field, as `/rates/{currency}`."""
        for variable in self._variables_of(intents.collection_of(operation)):
            if words_of(field_name) in (words_of(variable.name), records.split_attribute(variable.name)[0]):
                return True
        return False

    def creators_of(self, collection: str) -> list[Operation]:
        """Return the operations that add to the collection with some route."""
        candidates = self._creators_by_collection.get(_collection_key(collection), ())
        return [creator for creator in candidates if is_same_collection(intents.collection_of(creator), collection)]

    def first_creator_of(self, noun: Words) -> Operation | None:
        """Return the first operation that creates records with exactly this name, in the singular or the plural."""
        candidates = self._creators_by_noun.get(_noun_key(noun), ())
        return next((creator for creator in candidates if is_same_noun(noun, record_noun(creator))), None)

    def creators_named(self, noun: Words, near: str) -> list[Operation]:
        """Return the operations that create some kind of record. The best match, nearest to a route, is first."""
        return _best_matches(self._creators_by_ending, noun, near)

    def lists_named(self, noun: Words, near: str) -> list[Operation]:
        """Return the operations without variables that list some kind of record, ordered as in `creators_named`."""
        return _best_matches(self._lists_by_ending, noun, near)

    def is_only_source(self, creator: Operation, variable: PathVariable) -> bool:
        """Return whether an operation is the only one that could create the records of a variable."""
        if is_same_collection(intents.collection_of(creator), variable.collection):
            return True
        noun = noun_of(variable.collection)
        collections = {other.collection for other in self._variables_by_ending.matching(noun)}
        is_same_kind = is_same_noun(noun, _collection_noun(creator))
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
        candidates = self._variables_by_noun.get(_noun_key(noun), ())
        matching = (variable for variable in candidates if any(is_same_noun(noun, own) for own in _nouns_of(variable)))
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
        others = (other for other in self._variables_by_name.get(variable.name, ()) if other.route != variable.route)
        with_creator = (other for other in others if self.creators_of(other.collection))
        return sorted(with_creator, key=lambda other: _distance(other.route, variable.route))[:_MAX_MATCHES]

    def examples_of(self, variable: PathVariable) -> list[str]:
        """Return the values that the document shows for a variable."""
        schema = self.schema_of(variable)
        described = described_values(schema)
        if words_of(variable.name)[-1:] in (("type",), ("format",)):
            described += described_values(self._variables[variable.route][1].definition)
        return [*map(str, stated_values(self._document, schema)), *described]


def _best_matches(operations: EndingIndex[Operation], noun: Words, near: str) -> list[Operation]:
    def rank(operation: Operation) -> tuple[int, int, int]:
        route = intents.collection_of(operation)
        return -shared_ending(noun, words_of(route)), *_distance(route, near)

    return sorted(operations.matching(noun), key=rank)[:_MAX_MATCHES]
