"""Finds the files that hold a user's documents, and loads them.

- `folder` tells the documents in a folder from its other files.
- `loading` validates them together, with their variables and the application files that they name.
- `submission` says which of them an experiment needs, and which have a cell.
"""
