"""Assembles what is kept and shown of a task from its replicated state.

- `summarizing` writes the summary that replaces a finished task in the state.
- `task_views` converts a task or its summary into the views that the API returns.
"""
