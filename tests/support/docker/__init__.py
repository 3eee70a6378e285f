"""A real Docker engine for tests.

`python -m tests.support.docker COMMAND` runs a command beside a private engine. `images` makes images without a
registry, `projects` drives Compose projects, and `shops` puts the sample shops and their servers into one.
"""
