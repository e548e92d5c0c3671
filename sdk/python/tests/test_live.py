"""Live queries, including the cases that the TypeScript client also runs."""

import asyncio
import json
import os
from contextlib import AsyncExitStack
from pathlib import Path

import aiohttp
import pytest
from conftest import DEAD_SERVER, PATIENCE_SECONDS, Proxy

from kalamdb import AsyncKalam, AsyncWatch, Kalam, KalamError, Row

pytestmark = pytest.mark.anyio
CASES = json.loads((Path(__file__).parents[2] / "test/lib/live_cases.json").read_text())


def comparable(rows: list[Row]) -> str:
    return repr([{name: value for name, value in row.items() if name != "_seq"} for row in rows])


async def reach(live: AsyncWatch, expected: list[Row]) -> None:
    while (found := comparable(await asyncio.wait_for(anext(live), PATIENCE_SECONDS))) != comparable(expected):
        print(f"waiting for {expected}, found {found}")


@pytest.mark.parametrize("disconnects", [False, True])
async def test_shared_cases(admin: Kalam, proxy: Proxy, disconnects: bool) -> None:
    admin.execute(CASES["schema"])
    ann = admin.as_user("ann")
    async with AsyncKalam(proxy.url) as db, AsyncExitStack() as stack:
        watches = {sql: await stack.enter_async_context(db.as_user("ann").watch(sql)) for sql in CASES["queries"]}
        for writes in CASES["steps"]:
            if disconnects:
                proxy.disconnect()
            for write in writes:
                ann.execute(write)
            proxy.offline = False
            for sql, live in watches.items():
                await reach(live, ann.sql(sql))


async def test_a_resume_transfers_only_changes(db: AsyncKalam, proxy: Proxy, table: str) -> None:
    await db.execute(f"INSERT INTO {table} (id, body) SELECT i, 'old' FROM generate_series(1, 1500) g(i)")
    async with AsyncKalam([DEAD_SERVER, proxy.url]) as other, other.watch(f"SELECT id, body FROM {table}") as live:
        assert len(await anext(live)) == 1500
        proxy.disconnect()
        await db.insert(table, body="new")
        proxy.offline = False
        assert len(await anext(live)) == 1501
    assert proxy.received.count(b'"old"') == 1500
    assert await anext(live, None) is None


def test_schema_changes_and_errors(admin: Kalam, table: str) -> None:
    admin.insert(table)
    with admin.watch(f"SELECT * FROM {table}") as live:
        admin.execute(f"ALTER TABLE {table} ADD COLUMN n INT DEFAULT 7")
        assert [row["n"] for row in next(rows for rows in live if "n" in rows[0])] == [7]
        admin.execute(f"DROP TABLE {table}")
        with pytest.raises(KalamError):
            list(live)
    with pytest.raises(KalamError, match="NOT_FOUND"), admin.watch(f"SELECT * FROM {table}"):
        pass
    with Kalam(token="forged") as db, pytest.raises(KalamError, match="INVALID_CREDENTIALS"), db.watch("SELECT 1"):
        pass


async def test_a_failure_of_the_token_function_is_retried(admin: Kalam, proxy: Proxy, table: str) -> None:
    outcomes = [True, False, True]

    def token() -> str:
        if not outcomes.pop():
            raise OSError("the identity provider is unreachable")
        return os.environ["ANN_TOKEN"]

    async with AsyncKalam(proxy.url, token=token) as db, db.watch(f"SELECT id FROM {table}") as live:
        db._login._token = "expired"
        proxy.disconnect()
        admin.as_user("ann").insert(table, id=1)
        proxy.offline = False
        await reach(live, [{"id": 1}])
    assert not outcomes


@pytest.mark.parametrize("columns", ["id, body", "body"])
async def test_delta_for_unknown_row_reloads(db: AsyncKalam, table: str, columns: str) -> None:
    await db.execute(f"INSERT INTO {table} (id, body) VALUES (1, repeat('a', 100)), (2, 'b')")
    sql = f"SELECT {columns} FROM {table} ORDER BY id"
    async with db.watch(sql) as live:
        live._rows._entries.clear()
        await db.execute(f"UPDATE {table} SET body = body || 'c' WHERE id = 1")
        await reach(live, await db.sql(sql))


@pytest.mark.parametrize("columns", ["id, body", "body", "id + 1 AS n, body"])
async def test_appended_text(db: AsyncKalam, table: str, columns: str) -> None:
    await db.execute(f"INSERT INTO {table} (id, body) VALUES (1, repeat('a', 100)), (2, repeat('a', 100))")
    sql = f"SELECT {columns} FROM {table} ORDER BY id"
    async with db.watch(sql) as live:
        for _ in range(3):
            await db.execute(f"UPDATE {table} SET body = body || 'é' WHERE id = 2")
            await reach(live, await db.sql(sql))


def test_a_view_replaces_the_table(admin: Kalam, table: str) -> None:
    admin.execute(f"CREATE USER TABLE {table}_next (id INT PRIMARY KEY); INSERT INTO {table}_next VALUES (7)")
    with admin.watch(f"SELECT id FROM {table}") as live:
        admin.execute(f"BEGIN; DROP TABLE {table}; CREATE VIEW {table} AS SELECT id FROM {table}_next; COMMIT")
        assert next(rows for rows in live if rows) == [{"id": 7}]


async def test_authentication_timeouts_are_retried(db: AsyncKalam, table: str, monkeypatch: pytest.MonkeyPatch) -> None:
    receive = aiohttp.ClientWebSocketResponse.receive
    timeouts = ['{"type":"auth_error","message":"Authentication timeout","retryable":true}'] * 2

    async def receive_late(socket: aiohttp.ClientWebSocketResponse) -> aiohttp.WSMessage:
        return aiohttp.WSMessage(aiohttp.WSMsgType.TEXT, timeouts.pop(), "") if timeouts else await receive(socket)

    monkeypatch.setattr(aiohttp.ClientWebSocketResponse, "receive", receive_late)
    async with db.watch(f"SELECT id FROM {table}") as live:
        assert await anext(live) == []
    assert not timeouts
