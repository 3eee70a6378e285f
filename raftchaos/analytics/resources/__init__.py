"""Finds the resources that a Prometheus knows to be exhaustible, and turns them into objectives.

A *resource* is used up toward a capacity, as a disk is, or expires at a date, as a certificate does.

- `catalog.yaml` says for each kind of resource which metrics describe it, and `catalog` reads such files.
- `queries` builds the PromQL of an entry, and `splitting` divides a query that has too many series.
- `discovery` runs the queries, and decides what a group of objectives should become.
"""
