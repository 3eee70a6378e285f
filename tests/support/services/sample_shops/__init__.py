"""Three sample shops, in Python, Node.js and Java, each with one planted weakness for every check of the scan.

The shops use Redis, PostgreSQL and a payments API through real client libraries. They read the ports from `PORT`,
`REDIS_PORT`, `POSTGRES_PORT` and `PAYMENTS_PORT`, and `REPAIRED=1` repairs all weaknesses. `catalog` lists their
requests and weaknesses, `deployment` starts them, and `scans` scans them.
"""
