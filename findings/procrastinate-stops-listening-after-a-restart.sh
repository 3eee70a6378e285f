#!/bin/bash
# After a restart of PostgreSQL, a worker of Procrastinate 3.10.0 keeps running, but never sends LISTEN again. Its listener
# reconnects at once, and ends for good if that one attempt fails. New jobs then wait for the next poll, and are still done.
#
# Needs: root, python3 with venv, and initdb, pg_ctl and psql on PATH. About a minute.
set -eu
work=$(mktemp -d); chmod 755 "$work"; cd "$work"; worker=
as_nobody() { setpriv --reuid 65534 --regid 65534 --clear-groups "$@" > /dev/null; }
server() { as_nobody pg_ctl -D pg -l pg/log -o "-k $work/pg -h '' -c log_statement=all" -w "$1"; }
trap '[ -z "$worker" ] || kill -9 "$worker" || true; server stop || true; rm -rf "$work"' EXIT
python3 -m venv venv; venv/bin/pip install -q procrastinate==3.10.0 'psycopg[binary]==3.3.11' psycopg-pool==3.3.4
install -d -o 65534 pg; as_nobody initdb -N -U postgres -A trust pg; server start
cat > jobs.py <<'P'
from procrastinate import App, PsycopgConnector

app = App(connector=PsycopgConnector())
app.task(name="work")(lambda: None)
P
export PGHOST=$work/pg PGUSER=postgres PYTHONPATH=$work PROCRASTINATE_APP=jobs.app
venv/bin/procrastinate schema --apply > /dev/null 2>&1
venv/bin/procrastinate worker > worker.log 2>&1 & worker=$!
timeout 60 sh -c 'until grep -q "LISTEN \"" pg/log; do sleep 0.2; done'
sleep 1; server stop; : > pg/log; sleep 1; server start
venv/bin/procrastinate defer work > /dev/null 2>&1; sleep 30
found="LISTEN after the restart: $(grep -c 'LISTEN "' pg/log || true); job: $(psql -Atc 'SELECT status FROM procrastinate_jobs')"
echo "$found"
[ "$found" = "LISTEN after the restart: 0; job: succeeded" ]
