#!/bin/bash
# sqlglot 30.30.0 reads the modifiers of MySQL's UPDATE and DELETE as names of tables, without an error or a warning. A tool that
# asks it which table a statement changes therefore gets a wrong answer. For UPDATE, the SQL that it generates has the same mistake.
#
# Output seen:
#   UPDATE LOW_PRIORITY orders SET paid = 1 -> tables LOW_PRIORITY -> UPDATE `LOW_PRIORITY` AS orders SET paid = 1
#   DELETE QUICK FROM orders WHERE id = 1 -> tables QUICK, orders -> DELETE QUICK FROM orders WHERE id = 1
# Needs: python3 with venv. A few seconds.
set -eu
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
python3 -m venv "$work/venv"; "$work/venv/bin/pip" install -q sqlglot==30.30.0
found=$("$work/venv/bin/python" - <<'P'
import sqlglot

for text in ("UPDATE LOW_PRIORITY orders SET paid = 1", "DELETE QUICK FROM orders WHERE id = 1"):
    statement = sqlglot.parse_one(text, read="mysql")
    tables = sorted(table.name for table in statement.find_all(sqlglot.exp.Table))
    print(f"{text} -> tables {', '.join(tables)} -> {statement.sql('mysql')}")
P
)
echo "$found"
[ "$found" = 'UPDATE LOW_PRIORITY orders SET paid = 1 -> tables LOW_PRIORITY -> UPDATE `LOW_PRIORITY` AS orders SET paid = 1
DELETE QUICK FROM orders WHERE id = 1 -> tables QUICK, orders -> DELETE QUICK FROM orders WHERE id = 1' ]
