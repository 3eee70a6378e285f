"""The client/server protocol of MySQL and MariaDB.

`codec` splits the streams into packets and responses. `filter` tracks statements and injects errors. `read_only` makes
transactions read-only.
"""
