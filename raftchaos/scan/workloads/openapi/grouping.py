"""Sorts the operations of a document by the kind of record that they concern, without sending a request.

This lets a scan make the flow of one kind of record, and inject its faults, before it has tried any other. The groups
rest on names alone. An operation in the wrong group still gets the right record, but in a flow of its own.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence

from raftchaos.scan.inputs.openapi.catalog import Catalog, noun_of
from raftchaos.scan.inputs.openapi.document import Operation, PathVariable
from raftchaos.scan.inputs.openapi.records import split_attribute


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

    The groups that are likely to do the most work on data come first, since the time may end before the last. Those are
    the records on the longest chain of parents and children, such as a shop, its orders and their payments: a write
    there keeps totals and states of other records up to date. Settings and integrations are on short chains. Within a
    chain, parents precede their children. An operation without any record is alone, and comes last.
    """
    groups: defaultdict[Operation | str, list[Operation]] = defaultdict(list)
    for operation in operations:
        if operation in catalog.creators or not operation.variables:
            groups[operation].append(operation)
        else:
            variable = operation.variables[-1]
            groups[likely_creator(catalog, variable) or variable.route].append(operation)

    parents = _parents_by_creator(catalog)
    children: defaultdict[Operation, list[Operation]] = defaultdict(list)
    for child, its_parents in parents.items():
        for parent in its_parents:
            children[parent].append(child)
    levels_above = _longest_paths(parents)
    levels_below = _longest_paths(children)

    def position(source: Operation | str) -> tuple[bool, int, int, int]:
        group = groups[source]
        has_record = any(operation in catalog.creators or operation.variables for operation in group)
        depth = max(len(operation.variables) for operation in group)
        chain_length = 0
        if isinstance(source, Operation) and source in parents:
            depth = levels_above[source]
            chain_length = depth + 1 + levels_below.get(source, 0)
        return not has_record, -chain_length, depth, -sum(operation.writes for operation in group)

    return [groups[source] for source in sorted(groups, key=position)]


def _parents_by_creator(catalog: Catalog) -> dict[Operation, list[Operation]]:
    """Return the creators of the records that each creation names, in its path or in a field such as `order_id`."""
    parents = {}
    for creator in catalog.creators:
        candidates = [likely_creator(catalog, variable) for variable in creator.variables[-1:]]
        candidates += [catalog.first_creator_of(split_attribute(name)[0]) for name in catalog.scalar_fields_of(creator)]
        parents[creator] = [parent for parent in candidates if parent is not None]
    return parents


def _longest_paths(edges: Mapping[Operation, Sequence[Operation]]) -> dict[Operation, int]:
    """Return the number of edges on the longest path from each node. An edge that closes a cycle does not count."""
    lengths: dict[Operation, int] = {}
    visiting: set[Operation] = set()

    def visit(node: Operation) -> int:
        if node not in lengths:
            visiting.add(node)
            lengths[node] = max((visit(other) + 1 for other in edges.get(node, ()) if other not in visiting), default=0)
            visiting.remove(node)
        return lengths[node]

    for node in edges:
        visit(node)
    return lengths


def child_creators(catalog: Catalog, group: Sequence[Operation], operations: Sequence[Operation]) -> list[Operation]:
    """Return those of some operations that create a record within the path of a group's record."""
    routes = set()
    for operation in group:
        if operation.variables and operation not in catalog.creators:
            routes.add(operation.variables[-1].route)
    creators = [operation for operation in operations if operation in catalog.creators and operation.variables]
    return [creator for creator in creators if creator.variables[-1].route in routes]
