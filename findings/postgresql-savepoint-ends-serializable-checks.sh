#!/bin/bash
# PostgreSQL 18.6 lets a SERIALIZABLE transaction commit write skew if its first query ran in a savepoint that was
# read-only. Releasing the savepoint makes the transaction writable again, but the server has already exempted it from the
# checks for serialization failures. Without SET TRANSACTION READ ONLY, the same transaction fails with 40001.
#
# Needs: micromamba. As root, it runs the server as nobody. About half a minute.
set -eu
work=$(mktemp -d); chmod 777 "$work"; cd "$work"
as=; [ "$(id -u)" != 0 ] || as="setpriv --reuid=nobody --regid=nogroup --clear-groups"
trap '$as env/bin/pg_ctl -D data -m immediate stop > /dev/null || true; rm -rf "$work"' EXIT
micromamba create -q -y -p "$work/env" --override-channels -c conda-forge postgresql=18.6 > /dev/null
$as env/bin/initdb -D data -U shop -A trust --no-sync > /dev/null
$as env/bin/pg_ctl -D data -l log -o "-c listen_addresses= -k $work" start > /dev/null
sql="$work/env/bin/psql -X -qAt -h $work -U shop postgres"

# Each of two transactions adds a row only if the table is empty. In any serial order, it ends with one row.
rows_after() {
  $sql > /dev/null 2>&1 << SQL
drop table if exists winners;
create table winners (name text);
begin isolation level serializable;
savepoint reading;
$1
select count(*) = 0 as is_empty from winners \gset
release reading;
\! $sql -c "begin isolation level serializable; insert into winners select 'b' where not exists (table winners); commit"
insert into winners select 'a' where :'is_empty';
commit;
SQL
  $sql -c "select count(*) from winners"
}
found="rows after a plain savepoint: $(rows_after ''); after a read-only one: $(rows_after 'set transaction read only;')"
echo "$found"
[ "$found" = "rows after a plain savepoint: 1; after a read-only one: 2" ]
