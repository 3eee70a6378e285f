"""Fakes, drivers and fixtures that several test modules share, one module per subject.

No module imports a test module or a `conftest.py`, so that each of those can be changed or deleted on its own.

The virtual machine imports this package before it starts pytest. The marker PYTEST_DONT_REWRITE tells pytest that this
file has no assertions to rewrite, which would otherwise be an error there. Those of the submodules are still rewritten.
"""
