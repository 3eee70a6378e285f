"""The client/server protocol of MySQL and MariaDB.

`filter` splits the client's stream into packets, tracks statements, and injects errors.
"""
