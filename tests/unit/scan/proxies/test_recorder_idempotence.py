"""Tests of the verdict on a repeated write: idempotent, not idempotent, or unknown."""

from string import ascii_letters, ascii_lowercase, ascii_uppercase
from typing import Any

import pytest
from bson import Decimal128

from raftchaos.proxy.results.calls import CallKind
from raftchaos.scan.proxies.recorder import CallRecorder
from tests.support.protocols.mongodb_wire import message
from tests.support.proxy.changes import record
from tests.support.proxy.conversations import MONGODB

NEXT_FREE = "select id from t where owner is null limit 1 for update skip locked"
MERGE = "merge into t using {} on t.k = s.k {} when not matched then insert (k, a) values (s.k, s.a)"
ROW = "(values (1, 2)) as s (k, a)"
POSTGRESQL = {
    True: [
        MERGE.format(ROW, "when matched then update set a = s.a"),
        MERGE.format("(select 1::int as k, 2 as a) s", ""),
        "insert into t (k, a) values (1, 2) on conflict on constraint k do update set a = 1",
        "update t set a = 1, b = now(), c = lower('X'), d = e + 1 where id = 1 and a = 0",
        "update t set a = greatest(a, 1), b = coalesce(b, 1), c = c | 4, d = array_remove(d, 1), e = e",
        "update t set a = jsonb_set(a, '{k}', '1')",
        "update t set a = case when a is null or a < 5 then 5 else a end",
        "update t set a = (case when id = 1 then 1 when id = 2 then 2 else null end)::integer where id in (1, 2)",
        "update t set n = (select count(*) from u where u.n = t.id)",
        "update t set a = 1 where id in (select x.id from t x join u on u.id = x.u where x.a = 0)",
        "update t set a = 1 where id = (select id from t where b = 2 order by id limit 1)",
        "update t set a = u.a from u where u.id = t.id",
        "update t set a = v.a from (values (1, 2)) as v (id, a) where v.id = t.id",
        "update t set at = case when a = 1 then at else now() end, a = 1",
        "insert into t (k) values (1) on conflict (k) do nothing",
        "insert into t (k, a) values (1, 2), (3, 4) on conflict (k) do update set a = excluded.a",
        "insert into t (k, a) select * from unnest(array[1], array[2]) on conflict (k) do update set a = excluded.a",
        "delete from t where a < now()",
        "delete from t using u where u.id = t.id and a in (select b from u)",
        "insert into t (k, at) values (1, now()) on conflict (k) do update set at = excluded.at",
        "insert into t (id, k) values (gen_random_uuid(), 1) on conflict (k) do update set k = excluded.k",
        "insert into t (k, a) values ((select id from u), default) on conflict (k) do update set a = excluded.a",
        "insert into t (k) values (1) on conflict (k) where deleted_at is null do update set a = 1",
        "insert into t (k, at) select id, now() from u on conflict (k) do nothing",
        "update t set a = 1 where id = 1; update t set a = 2 where id = 2",
        "truncate t",
        "with gone as (delete from u where id = 1) update t set a = 1",
        "begin; update t set a = 1; delete from u; commit",
    ],
    False: [
        *(
            f"update t set n = {value}"
            for value in (
                *("n + 1", "1 + n", "coalesce(n, 0) + 1", "least(n + 1, 9)", "greatest(t.n - 1, 0)", "n * 2", "not n"),
                *(
                    "(n + price)::int",
                    "round(n * 1.1, 2)",
                    "n + interval '1 day'",
                    "(n + 1) % 10",
                    "coalesce(n + 1, 1)",
                ),
                *(
                    "array_append(n, 7)",
                    "array_cat(n, array[7])",
                    "n || array[7]",
                    "n || ', ' || 'x'",
                    "concat(n, 'x')",
                ),
                *("case when n is null then 1 else n + 1 end", "case when n > 0 then n - 1 else n end"),
            )
        ),
        "update t set until = greatest(until, now()) + interval '30 days'",
        "update t set version = version + 1 where version = 3",
        f"update t set owner = 1 where id = ({NEXT_FREE})",
        f"update t set owner = now() where id in ({NEXT_FREE})",
        f"with next as ({NEXT_FREE}) update t set owner = 1 from next where t.id = next.id",
        "update t set taken = true where id = (select min(id) from t where not taken)",
        "update t set s = 'run' where id in (select id from t where s in ('new', 'retry') limit 5) returning id",
        "update t set s = 'run' where id = (select id from t where s <> 'run' fetch first 1 row only)",
        "delete from t where id = (select id from t order by id limit 1)",
        "delete from t where id in (select id from public.t limit 1)",
        "update t set s = 'run' where id = (select id from public.t where s = 'new' limit 1)",
        "insert into t (k) values ((select max(k) + 1 from t)) on conflict (k) do nothing",
        "insert into t (k) values (now()) on conflict (k) do nothing",
        "insert into t (k) select now() from u on conflict (k) do nothing",
        "insert into t (k, d) values (1, true) on conflict (k) where not d do nothing",
        "insert into t (k, d) values (1, 2) on conflict (k) where d is null do nothing",
        "insert into t values (1)",
        "insert into t (a) values (1) on conflict do nothing",
        "insert into t (a) values (1) on conflict (id) do nothing",
        "insert into t (k) values (null) on conflict (k) do nothing",
        "insert into t (a) select 1 where not exists (select from t where b = 1)",
        "insert into t (k, a) values (gen_random_uuid(), 1) on conflict (k) do update set a = 1",
        "insert into t (k, n) values (1, 1) on conflict (k) do update set n = t.n + excluded.n",
        MERGE.format(ROW, "when matched then update set a = t.a + s.a"),
        "copy t from stdin (format binary)",
        "with new as (insert into t values (1) returning id) insert into u select id from new",
        "with new as (update t set n = n + 1 where id = 1 returning n) select n from new",
        "set local lock_timeout = 1; insert into t values (1); update u set a = 1",
        "update t set n = n - 1 where id = 1; update t set n = n + 1 where id = 2",
    ],
    None: [
        *(
            f"update t set n = {value}"
            for value in (
                *(
                    "n + 0",
                    "n * 1",
                    "n - n % 10",
                    "n / 10 * 10",
                    "n || '{\"a\": 1}'::jsonb",
                    "next_step(n)",
                    "random()",
                ),
                *("default", "case when n = 'a' then 'b' else 'a' end", "(select max(n) + 1 from t)"),
                "case when 7 = any(n) then n else array_append(n, 7) end",
                "case when request = 'a' then n else n + 1 end, request = 'a'",
                "m, m = 1",
                *("n - 'key'", "n - $1", "n || 'a=>1'::hstore", "n || ''", "concat(n, '')"),
            )
        ),
        *(
            f"insert into t (k, n) values (1, {value}) on conflict (k) do update set n = excluded.n"
            for value in ("nextval('s')", "gen_random_uuid()", "(select max(n) + 1 from t)")
        ),
        "delete from t where id in (select id from a_view limit 1)",
        "update t set s = 'run' where id = (select min(id) from a_view)",
        "update t set a = b where id = 1; update t set b = 5 where id = 1",
        "update t set a = 2 where a = 1; update t set a = 1 where a = 0",
        "update t set a = 1; insert into t (k) values (1) on conflict (k) do nothing",
        "update t set a = 1 where id = (select id from t order by random() limit 1)",
        "update t set until = now() + interval '1 hour' where id = (select id from t where until < now() limit 1)",
        "update t set s = 'new' where id = (select id from t where s = 'new' limit 1)",
        "delete from t where id in (select id from t where a < now() limit 1000)",
        "insert into t (a) values (1) on conflict (id) do update set a = 1",
        "insert into t (a) values (1) on conflict on constraint k do update set a = 1",
        MERGE.format(ROW, "when matched then delete"),
        MERGE.format(ROW, "and t.a = 5"),
        MERGE.format(ROW, "when matched and t.a = 1 then update set a = t.a + 1"),
        MERGE.format("(select k, a from u) s", ""),
        MERGE.format("(select gen_random_uuid() as k, 2 as a) s", ""),
        "merge into t using u on t.id = u.id when matched then update set a = 1",
        "with new as (insert into u values (1) on conflict do nothing returning id)"
        " update t set n = n + 1 where exists (select from new)",
        "delete from t where k = 1; insert into t (k) values (1)",
        "insert into t values (1) on conflict do nothing; update u set a = 1",
        "create table t (a int)",
        "update t set a = 1 where no sense can be made of this",
    ],
}
MYSQL = {
    True: [
        "insert into t (a) values (1) on duplicate key update a = values(a)",
        "insert into t (k, a) values (1, 2) as new on duplicate key update a = new.a, b = now()",
        "update t set a = 1 where id = 1 limit 1",
        "update t join u on u.id = t.u set t.a = u.a",
        "delete t from t",
    ],
    False: [
        "update t set n = ifnull(n, 0) + 1",
        "update t set n = last_insert_id(n + 1)",
        "update t set n = if(n > 0, n - 1, 0)",
        "update t set n = date_add(n, interval 1 day)",
        "update t set n = json_array_append(n, '$', 1)",
        "update t set owner = 'a' where owner is null order by id limit 1",
        "update t set owner = 1 where id = (select id from (select id from t where owner = 0 limit 1) as free)",
        "delete from t order by id limit 1",
        "insert ignore into t (a) values (1)",
        "insert into t (a) values (1) returning id",
        "insert into t (n) values (1) on duplicate key update n = n + values(n)",
    ],
    None: [
        *(
            f"insert into t (k, a) values ({key}, 1) on duplicate key update a = 1"
            for key in ("uuid()", "null", "default", "now()")
        ),
        "insert into t (k) values (1) on duplicate key update k = 2",
        "replace into t (a) values (1)",
        "update t set n = (@n := @n + 1)",
        "insert ignore into t (a) values (1) returning id",
        "load data infile 'a' into table t",
    ],
}


@pytest.mark.parametrize("expected", [True, False, None])
@pytest.mark.parametrize("mysql", [False, True])
def test_sql(mysql: bool, expected: bool | None) -> None:
    calls = {sql: record(sql, mysql=mysql) for sql in (MYSQL if mysql else POSTGRESQL)[expected]}
    assert [sql for sql, call in calls.items() if call.kind is not CallKind.WRITE] == []
    assert {sql: call.is_idempotent for sql, call in calls.items() if call.is_idempotent is not expected} == {}


def update(query: dict[str, Any], change: object, **options: bool) -> dict[str, Any]:
    return {"update": "t", "updates": [{"q": query, "u": change, **options}]}


def modify(query: dict[str, Any], **options: object) -> dict[str, Any]:
    return {"findAndModify": "t", "query": query, **options}


MONGODB_WRITES = {
    True: [
        update({"_id": 1, "owner": None}, {"$set": {"owner": 1}}),
        update({"owner": None}, {"$set": {"owner": 1}}, multi=True),
        update({"sku": 1}, {"$set": {"sku": 1}, "$addToSet": {"tags": 1}, "$max": {"n": 1}}, upsert=True),
        update({"$or": [{"a": 1}, {"b": 1}]}, {"$currentDate": {"seen": True}}),
        update({"sku": 1}, {"sku": 1, "name": "a"}),
        update({"_id": 1, "items.id": 2}, {"$set": {"items.$.count": 3}}),
        update({"sku": 1}, [{"$set": {"a": 1}}]),
        update({"k": 1, "gone": {"$ne": True}}, {"$setOnInsert": {"k": 1, "a": 1}}, upsert=True),
        {"update": "t", "updates": [{"q": {"k": 1}, "u": {"$set": dict.fromkeys(ascii_letters, 1)}}] * 50},
        modify({"_id": 1}, remove=True),
        {"delete": "t", "deletes": [{"q": {"a": 1}, "limit": 0}]},
    ],
    False: [
        {"insert": "t", "documents": [{"a": 1}]},
        update({"_id": 1}, {"$push": {"a": 1}}),
        update({"_id": 1}, [{"$set": {"n": {"$add": [{"$ifNull": ["$n", 0]}, 1]}}}]),
        update({"state": {"$in": ["new", "retry"]}}, {"$set": {"state": "taken"}}),
        update({"taken": {"$ne": True}}, {"$set": {"taken": True}}),
        update({"_id": 1, "seats": {"$elemMatch": {"owner": None}}}, {"$set": {"seats.$.owner": 1}}),
        update({"sku": 1}, {"name": "a"}, upsert=True),
        modify({"owner": None}, update={"$set": {"owner": 1}}),
        modify({"owner": {"$exists": False}}, update={"$set": {"owner": 1}}),
        update({"k": 1, "done": {"$exists": False}}, {"$setOnInsert": {"done": 1}}, upsert=True),
        update({"_id": 1}, {"$inc": {"n": Decimal128("0.5")}}),
        modify({}, remove=True),
        {"delete": "t", "deletes": [{"q": {"a": 1}, "limit": 1}]},
    ],
    None: [
        update({"_id": 1}, {"$rename": {"a": "b"}}),
        *(
            update(query, {"$set": {"x": 1}}, upsert=True)
            for query in ({"k": 1, "at": {"$gt": 5}}, {"k": {"$in": [1, 2]}}, {"$or": [{"a": 1}, {"b": 1}]})
        ),
        update({"_id": 1}, {"$addToSet": {"items": {"_id": 2}}}),
        update({"_id": 1}, {"$inc": {"n": Decimal128("0")}}),
        update({"_id": 1}, [{"$set": {"n": {"$add": ["$n", 0]}}}]),
        update({"_id": 1}, {"$push": {"a": {"$each": [1], "$slice": -1}}}),
        # These exceed the limit on comparisons.
        update({"$or": [{f"a{n}": 1} for n in range(60)]}, {"$set": {f"b{n}": 1 for n in range(60)}}),
        {
            "update": "t",
            "updates": [{"q": dict.fromkeys(ascii_lowercase, 1), "u": {"$set": dict.fromkeys(ascii_uppercase, 1)}}]
            * 10,
        },
        update({"_id": 1}, [{"$set": {"a": "$b", "b": 1}}]),
        update({"until": {"$lt": 1}}, {"$set": {"until": 2}}),
        update({"$or": [{"owner": None}, {"b": 1}]}, {"$set": {"owner": 1}}),
        modify({}, sort={"used": 1}, update={"$set": {"used": 2}}),
        {"update": "t", "updates": [{"q": {"a": 0}, "u": {"$set": {"a": 1}}}, {"q": {}, "u": {"$set": {"b": 1}}}]},
        {"aggregate": "t", "pipeline": [{"$merge": "u"}]},
    ],
}


@pytest.mark.parametrize("expected", [True, False, None])
def test_mongodb(expected: bool | None) -> None:
    recorder = CallRecorder("p", b"key")
    MONGODB.connect(recorder).client(b"".join(map(message, MONGODB_WRITES[expected])))
    calls = zip(
        MONGODB_WRITES[expected], (call for call in recorder.take().calls if call.kind is CallKind.WRITE), strict=True
    )
    assert [(command, call.is_idempotent) for command, call in calls if call.is_idempotent is not expected] == []
