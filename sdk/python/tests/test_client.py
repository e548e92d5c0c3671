"""Errors, logins, failover, transactions, tracing and FastAPI."""

import asyncio
import inspect
import json
import os
import pickle
import subprocess
import sys
from collections import UserDict
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from conftest import DEAD_SERVER, PATIENCE_SECONDS, Proxy, eventually
from fastapi import FastAPI, HTTPException, Request
from fastapi.security import HTTPAuthorizationCredentials
from opentelemetry import trace as telemetry

import kalamdb
from kalamdb import AsyncKalam, AsyncTransaction, Kalam, KalamError, Transaction
from kalamdb.fastapi import CurrentUser, current_user, lifespan

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("name", [name for name in kalamdb.__all__ if f"Async{name}" in kalamdb.__all__])
def test_both_apis_have_the_same_methods(name: str) -> None:
    def members(name: str) -> dict[str, object]:
        return {
            key: callable(value) and [(p.name, p.kind, p.default) for p in inspect.signature(value).parameters.values()]
            for key, value in inspect.getmembers(getattr(kalamdb, name))
            if not key.startswith("_")
        }

    assert members(name) == members(f"Async{name}")


async def test_errors(db: AsyncKalam, table: str) -> None:
    with pytest.raises(KalamError) as raised:
        await db.sql(f"SELECT bodyy FROM {table}")
    error = pickle.loads(pickle.dumps(raised.value))
    assert (error.sqlstate, error.status, error.position, error.retryable) == ("42703", 400, 8, False)
    assert "body" in error.hint
    with pytest.raises(KalamError) as raised:
        await db.sql(f"SELECT 1; INSERT INTO {table} (id) VALUES (NULL)")
    error = raised.value
    assert (error.statement, f"{error.schema}.{error.table}", error.column) == (2, table, "id")
    with pytest.raises(ValueError, match="invalid name"):
        await db.insert(f"{table}; SELECT 1", id=1)


async def test_as_user_adds_no_parameter_and_allows_no_second_statement(db: AsyncKalam, table: str) -> None:
    ann = db.as_user("ann")
    with pytest.raises(KalamError, match=r"(?i)parameter"):
        await ann.execute(f"INSERT INTO {table} (id, body) VALUES ($1, $2)", 1)
    for sql in ("SELECT 1); SELECT (current_user", "SELECT 1); EXECUTE AS USER 'bob' (SELECT 1"):
        with pytest.raises(KalamError, match="after the closing"):
            await ann.sql(sql)
        with pytest.raises(KalamError, match="after the closing"):
            async with ann.batch() as batch:
                await batch.execute(sql)
    with pytest.raises(KalamError):
        await db.as_user("ann' (SELECT 1); SELECT (1 --").sql("SELECT 1")
    assert await ann.value("SELECT ');' || current_user; -- );") == ");ann"


async def test_duplicate_column_names(db: AsyncKalam, table: str) -> None:
    await db.insert(table, id=1)
    assert await db.value(f"SELECT count(*), count(body) FROM {table}") == 1
    with pytest.raises(KalamError, match='more than one column named "id"'):
        await db.sql(f"SELECT x.id, y.id FROM {table} x, {table} y")


def test_credentials() -> None:
    with Kalam(token=iter(["expired", os.environ["ANN_TOKEN"]]).__next__) as db:
        assert db.value("SELECT CURRENT_USER()") == "ann"
    for db in (Kalam(token=""), Kalam(user="bob", password="wrong")):
        with db, pytest.raises(KalamError) as raised:
            db.value("SELECT 1")
        assert raised.value.status == 401


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_fork(admin: Kalam) -> None:
    assert admin.value("SELECT 1") == 1
    if (child := os.fork()) == 0:
        try:
            os._exit(admin.value("SELECT 7"))
        finally:
            os._exit(1)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 7
    assert admin.value("SELECT 1") == 1


FORKING_PROGRAM = """
import asyncio, os, sys
from kalamdb import Kalam
with Kalam(timeout=3600) as db, db.watch(f"SELECT id FROM {sys.argv[1]}") as live:
    assert next(live) == []
    with db.transaction() as transaction:
        transaction.insert(sys.argv[1], id=1)
        if (child := os.fork()) == 0:
            sys.exit(db.value("SELECT 7"))
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 7
    assert next(live)[0]["id"] == 1
    assert asyncio._get_running_loop() is None
"""


def test_the_exit_of_a_child_does_not_affect_its_parent(table: str) -> None:
    subprocess.run([sys.executable, "-c", FORKING_PROGRAM, table], check=True, timeout=PATIENCE_SECONDS)


def test_gevent_sees_no_event_loop(table: str) -> None:
    program = "from gevent import monkey; monkey.patch_all()" + FORKING_PROGRAM
    subprocess.run([sys.executable, "-c", program, table], check=True, timeout=PATIENCE_SECONDS)


async def test_generated_sql_ignores_the_order_of_arguments(proxy: Proxy, table: str, admin: Kalam) -> None:
    admin.execute(f"CREATE FUNCTION {table}_minus(a INT, b INT) RETURNS INT RETURN a - b")
    async with AsyncKalam(proxy.url) as db:
        await db.insert(table, id=1, body="a")
        await db.insert(table, body="b", id=2)
        assert await db.call(f"{table}_minus", b=1, a=3) == 2
    assert proxy.sent.count(rb"(\"body\", \"id\")") == 2
    assert rb"\"a\" => $1" in proxy.sent


async def test_a_lost_response_never_repeats_a_write(proxy: Proxy, table: str, admin: Kalam) -> None:
    async with AsyncKalam(proxy.url) as single, AsyncKalam([DEAD_SERVER, proxy.url]) as db:
        proxy.lose_response_to = b"INSERT"
        with pytest.raises(KalamError, match="NETWORK"):
            await single.insert(table, body="a")
        proxy.lose_response_to = b"INSERT"
        await db.as_user("ann").insert(table, body="b")
        proxy.lose_response_to = b"COMMIT"
        await db.transact(lambda tx: tx.insert(table, body="c"))
        assert proxy.sent.count(b"COMMIT") == 2
        assert await db.sql(f"SELECT body FROM {table} ORDER BY body") == [{"body": "a"}, {"body": "c"}]
        assert await db.as_user("ann").sql(f"SELECT body FROM {table}") == [{"body": "b"}]
        admin.execute(f"CREATE STREAM TABLE {table}_s (id INT PRIMARY KEY) WITH (TTL_SECONDS = 60)")
        assert await db.execute(f"INSERT INTO {table}_s VALUES (1)") == 1
        assert proxy.sent.count(b"_s VALUES (1)") == 1
        proxy.lose_response_to = b"INSERT"
        with pytest.raises(KalamError) as caught:
            await db.execute(f"INSERT INTO {table}_s VALUES (2)")
        assert caught.value.unavailable


async def test_the_server_repeats_only_queries_that_cannot_write(proxy: Proxy, table: str, admin: Kalam) -> None:
    admin.execute(
        f"CREATE FUNCTION {table}_add() RETURNS INT LANGUAGE sql AS 'INSERT INTO {table} DEFAULT VALUES RETURNING 1'"
    )
    async with AsyncKalam(proxy.url) as db:
        proxy.lose_response_to = b"SELECT"
        with pytest.raises(KalamError, match="NETWORK"):
            await db.sql(f"SELECT 1 AS n, {table}_add()")
        proxy.lose_response_to = b"SELECT"
        assert await db.value(f"SELECT abs(count(*)) FROM {table}") == 1


async def test_a_conflict_runs_the_transaction_again(db: AsyncKalam, table: str) -> None:
    await db.insert(table, body="a")

    async def append(tx: AsyncTransaction) -> object:
        body = await tx.value(f"SELECT body FROM {table}")
        if body == "a":
            await db.execute(f"UPDATE {table} SET body = 'b' WHERE TRUE")
        return await tx.value(f"UPDATE {table} SET body = $1 WHERE TRUE RETURNING body", body + "!")

    assert await db.transact(append) == await db.value(f"SELECT body FROM {table}") == "b!"


def test_rollback(admin: Kalam, table: str) -> None:
    with pytest.raises(KeyboardInterrupt), admin.transaction() as tx:
        tx.insert(table)
        raise KeyboardInterrupt
    with pytest.raises(RuntimeError, match="has ended"):
        tx.insert(table)

    def ignore_error(tx: Transaction) -> None:
        tx.insert(table, id=1)
        with pytest.raises(KalamError):
            tx.insert(table, id=1)

    with pytest.raises(KalamError):
        admin.transact(ignore_error)
    assert admin.first(f"SELECT id FROM {table}") is None


def test_a_write_succeeds_if_its_response_was_erased(admin: Kalam, table: str) -> None:
    user = table.replace(".", "_")
    admin.execute(f"CREATE SHARED TABLE {table}_p (author TEXT) WITH (OWNER_COLUMN = 'author')")

    def send(author: str) -> None:
        with admin.batch(idempotency_key=table) as batch:
            batch.execute(f"INSERT INTO {table}_p VALUES ($1) RETURNING *", author)

    admin.execute(f"CREATE USER '{user}'")
    send("ann")
    admin.execute(f"DROP USER '{user}' IMMEDIATELY")
    asyncio.run(eventually(lambda: not admin.first("SELECT 1 FROM system.erasures WHERE done_at IS NULL")))
    send("ann")
    with pytest.raises(KalamError, match="IDEMPOTENCY_KEY_REUSED"):
        send("ben")
    assert admin.value(f"SELECT count(*) FROM {table}_p") == 1


def test_batches_and_functions(admin: Kalam, table: str) -> None:
    for _ in range(2):
        with admin.batch(idempotency_key=table) as batch:
            batch.insert(table)
            batch.insert(table)
    admin.execute(
        f"CREATE FUNCTION {table}_f(n BIGINT) RETURNS BIGINT LANGUAGE sql AS 'SELECT n + count(*) FROM {table}'"
    )
    assert admin.call(f"{table}_f", n=10) == 12
    admin.execute(f"CREATE FUNCTION {table}_r(model INT) RETURNS TABLE (n INT) LANGUAGE sql AS 'VALUES (1), (model)'")
    assert admin.call_rows(f"{table}_r", model=2) == [{"n": 1}, {"n": 2}]


async def test_opentelemetry(proxy: Proxy) -> None:
    async with AsyncKalam(proxy.url) as db:
        with telemetry.use_span(telemetry.NonRecordingSpan(telemetry.SpanContext(1, 2, False))):
            await db.value("SELECT 1")
    assert f"traceparent: 00-{1:032}-{2:016}-00\r\n".encode() in proxy.sent


async def test_fastapi(proxy: Proxy) -> None:
    db = AsyncKalam(proxy.url)
    app = FastAPI(lifespan=lifespan(db))

    @app.get("/")
    async def identify(user: CurrentUser) -> list[Any]:
        return [user.id, await user.sql("SELECT CURRENT_USER() AS name, auth.actor() AS actor")]

    async def get(**headers: str) -> tuple[int, Any]:
        events: list[Any] = []

        async def receive() -> Any:
            return {"type": "http.request"}

        async def send(event: Any) -> None:
            events.append(event)

        raw = [(name.encode(), value.encode()) for name, value in headers.items()]
        await app({"type": "http", "method": "GET", "path": "/", "query_string": b"", "headers": raw}, receive, send)
        return events[0]["status"], json.loads(events[1]["body"])

    async with app.router.lifespan_context(app):
        await db.value("SELECT 1")  # The service account's login must not authenticate other callers.
        assert (await get())[0] == (await get(authorization="Bearer forged"))[0] == 401
        response = await get(authorization=f"Bearer {os.environ['ANN_TOKEN']}", traceparent=f"00-{3:032}-{4:016}-01")
        assert response == (200, ["ann", [{"name": "ann", "actor": None}]])
        assert proxy.sent.count(f"traceparent: 00-{3:032}-".encode()) == 2


@pytest.mark.parametrize("page", ["<h1>Log in</h1>", '{"error": "Unauthorized", "message": "Log in"}', "null"])
async def test_status_401_of_a_proxy_does_not_reject_the_token(page: str) -> None:
    async def respond(_: web.BaseRequest) -> web.Response:
        return web.Response(status=401, text=page)

    async with RawTestServer(respond) as proxy, AsyncKalam(f"http://127.0.0.1:{proxy.port}") as db:
        with pytest.raises(KalamError) as raised:
            await db.authenticate("token")
        assert (raised.value.code, raised.value.retryable) == ("HTTP_ERROR", True)

        app = FastAPI()
        app.state.kalam = db
        bearer = HTTPAuthorizationCredentials(scheme="Bearer", credentials="token")
        with pytest.raises(HTTPException, match="503"):
            await anext(current_user(Request({"type": "http", "app": app, "headers": []}), bearer))


async def test_json_of_a_gateway_completes_no_batch_or_publication() -> None:
    async def respond(_: web.BaseRequest) -> web.Response:
        return web.json_response({"status": "maintenance"})

    async with RawTestServer(respond) as proxy, AsyncKalam(f"http://127.0.0.1:{proxy.port}", token="token") as db:
        with pytest.raises(KalamError) as raised:
            async with db.batch() as batch:
                await batch.execute("DELETE FROM notes WHERE TRUE")
        assert (raised.value.code, raised.value.status) == ("HTTP_ERROR", 200)
        with pytest.raises(KalamError, match="HTTP_ERROR"):
            await db.publish("app.events", {"n": 1})
        with pytest.raises(KalamError, match="HTTP_ERROR"):
            await db._login.post("/v1/api/topics/ack", {})


async def test_a_retry_states_the_age_of_its_key_and_reports_an_unknown_outcome() -> None:
    async def respond(request: web.BaseRequest) -> web.Response:
        if int(request.query.get("key_age_s", 0)) < 1:
            return web.Response(status=503, headers={"Retry-After": "1"})
        error = {"code": "SQL_EXECUTION_ERROR", "sqlstate": "25006", "message": "the database was restored"}
        return web.json_response({"results": [], "error": error}, status=400)

    async with (
        RawTestServer(respond) as server,
        AsyncKalam(f"http://127.0.0.1:{server.port}", token="token", repeat_writes=True) as db,
    ):
        with pytest.raises(KalamError, match="OUTCOME_UNKNOWN"):
            await db.execute("DELETE FROM notes WHERE TRUE")


def test_metadata_is_set_at_sign_up_and_merged_later() -> None:
    with Kalam() as db, Kalam(token="") as guest:
        db.execute("GRANT SELECT ON auth.users TO service_role")
        user = guest.sign_up("ada@example.org", "analytical engine", data=UserDict(name="Ada", theme="dark"))
        assert user is not None and user.email == "ada@example.org"
        assert user.update_user(data=UserDict(theme=None, age=36)) == {"name": "Ada", "age": 36}


def test_a_sign_up_sends_its_placement() -> None:
    with Kalam(token="") as guest, pytest.raises(KalamError, match="signup_placements"):
        guest.sign_up("eve@example.org", "analytical engine", placement="eu")


def test_each_form_of_transaction_records_its_reason(admin: Kalam) -> None:
    admin.execute("CREATE USER TABLE app.labeled (id INT PRIMARY KEY) WITH (HISTORY = '1 day')")
    admin.transact(lambda tx: tx.insert("app.labeled", id=1), reason="function")
    with admin.transaction(reason="block") as tx:
        tx.insert("app.labeled", id=2)
    with admin.batch(reason="batch") as batch:
        batch.insert("app.labeled", id=3)
    changes = admin.sql("SELECT reason FROM system.changes WHERE reason IS NOT NULL ORDER BY change_id")
    assert [change["reason"] for change in changes] == ["function", "block", "batch"]
