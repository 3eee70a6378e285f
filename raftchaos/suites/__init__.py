"""Suites, and their result matrix: how each service fares under each event at each of its dependencies.

A cell of the matrix passes through the folders in this order:

- `planning` turns the running system into experiments, one for each cell.
- `runs` decides which experiment a suite run starts next, repeats or skips, and what its exit code is.
- `judging` decides the result of a cell whose task has finished. Read it to learn why a cell is red.
- `report` words the results, and renders the matrix.

`problems` finds the suites that have stopped testing, and the services that were left broken.

The replicated records are in `raftchaos.cluster.state`, and their types in `raftchaos.experiments`. The loops that
apply these rules are in `raftchaos.leader`. `DESIGN.md` gives the reasons for the design.
"""
