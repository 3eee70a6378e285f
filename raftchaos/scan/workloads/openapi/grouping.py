"""Sorts the operations of a document by the kind of record that they concern, without sending a request.

This lets a scan make the flow of one kind of record, and inject its faults, before it has tried any other. The groups
rest on names alone. An operation in the wrong group still gets the right record, but in a flow of its own.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from raftchaos.scan.inputs.openapi.catalog import Catalog, noun_of
from raftchaos.scan.inputs.openapi.document import Operation, PathVariable


def likely_creator(catalog: Catalog, variable: PathVariable) -> Operation | None:
    """Return the operation that appears to create the records which a variable names, if there is one."""
    for link in catalog.links:
        if link.variable.route == variable.route and link.producer in catalog.creators:
            return link.producer
    enclosing_collection = variable.collection.rpartition("/")[0]  # As in `/users/by-name/{name}`.
    creators = (
        catalog.creators_of(variable.collection)
        or catalog.creators_named(noun_of(variable.collection), variable.route)
        or catalog.creators_of(enclosing_collection)
    )
    return creators[0] if creators else None


def group_by_record(catalog: Catalog, operations: Sequence[Operation]) -> list[list[Operation]]:
    """Return the operations in groups, each of which creates or uses one kind of record.

    Records with a short path precede those that are nested in others. An operation without any record is alone.
    """
    groups: defaultdict[Operation | str, list[Operation]] = defaultdict(list)
    for operation in operations:
        if operation in catalog.creators or not operation.variables:
            groups[operation].append(operation)
        else:
            variable = operation.variables[-1]
            groups[likely_creator(catalog, variable) or variable.route].append(operation)

    def position(group: Sequence[Operation]) -> tuple[bool, int]:
        has_record = any(operation in catalog.creators or operation.variables for operation in group)
        return not has_record, max(len(operation.variables) for operation in group)

    return sorted(groups.values(), key=position)


def child_creators(catalog: Catalog, group: Sequence[Operation], operations: Sequence[Operation]) -> list[Operation]:
    """Return those of some operations that create a record within the path of a group's record."""
    routes = set()
    for operation in group:
        if operation.variables and operation not in catalog.creators:
            routes.add(operation.variables[-1].route)
    creators = [operation for operation in operations if operation in catalog.creators and operation.variables]
    return [creator for creator in creators if creator.variables[-1].route in routes]
