"""The client/server protocol of MySQL and MariaDB.

`codec` splits the streams into packets and responses. `commands` tracks statements, and `filter` injects errors.
`read_only` makes transactions read-only.
"""
