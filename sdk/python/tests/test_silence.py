"""Servers that stop responding without closing their connections."""

import os
import socket

import pytest
from conftest import SERVER, Proxy

from kalamdb import AsyncKalam, Kalam, KalamError, _http

pytestmark = pytest.mark.anyio


@pytest.fixture(autouse=True)
def short_ticks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_http, "_TICK_SECONDS", 0.2)


async def test_requests_leave_a_silent_server(proxy: Proxy, table: str) -> None:
    async with AsyncKalam([proxy.url, SERVER], timeout=3600) as db:
        await db.value("SELECT 1")
        proxy.silence(is_balanced=False)
        await db.insert(table, body="once")
        assert await db.value(f"SELECT count(*) FROM {table}") == 1
    async with AsyncKalam([proxy.url, SERVER], timeout=3600) as db:
        assert await db.value("SELECT 1") == 1  # The login goes to the silent server.


async def test_an_unsafe_request_is_not_sent_again(proxy: Proxy, table: str) -> None:
    async with AsyncKalam([proxy.url, SERVER], timeout=3600, repeat_writes=False) as db:
        await db.value("SELECT 1")
        proxy.silence(is_balanced=False)
        with pytest.raises(KalamError, match=r"NETWORK.*not responding"):
            await db.insert(table, body="lost")
        assert await db.value(f"SELECT count(*) FROM {table}") == 0


async def test_an_unsafe_request_that_never_connected_goes_to_the_next_server(
    table: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_http, "_TICK_SECONDS", 2.0)
    with socket.create_server(("127.0.0.1", 0)) as dead:  # It never completes a TLS handshake.
        urls = [f"https://127.0.0.1:{dead.getsockname()[1]}", SERVER]
        async with AsyncKalam(urls, token=os.environ["ANN_TOKEN"], repeat_writes=False) as db:
            await db.insert(table, body="once")
            assert await db.value(f"SELECT count(*) FROM {table}") == 1


async def test_safe_requests_are_copied_behind_a_load_balancer(
    proxy: Proxy, table: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_http, "_STANDALONE", b"the server stands for a cluster")
    async with AsyncKalam(proxy.url, timeout=3600, repeat_writes=True) as db:
        await db.value("SELECT 1")
        proxy.silence(is_balanced=True)
        await db.insert(table, body="once")
        proxy.silence(is_balanced=True)
        assert await db.value(f"SELECT count(*) FROM {table}") == 1


async def test_a_slow_statement_runs_once(proxy: Proxy) -> None:
    async with AsyncKalam(proxy.url) as db:
        await db.value("SELECT pg_sleep(1.5)")
        assert proxy.sent.count(b"pg_sleep") == 1


async def test_a_write_does_not_fail_while_its_copy_can_commit(
    admin: Kalam, table: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_http, "_STANDALONE", b"the server stands for a cluster")
    admin.execute(f"CREATE SEQUENCE {table}_runs")
    admin.execute(f"""CREATE FUNCTION {table}_fail_once() RETURNS TEXT SECURITY DEFINER LANGUAGE plpgsql AS $$ BEGIN
        IF nextval('{table}_runs') = 1 THEN PERFORM pg_sleep(2); RAISE 'the first run fails'; END IF;
        PERFORM pg_sleep(1.5);
        RETURN 'once';
    END $$""")
    admin.execute(f"GRANT EXECUTE ON FUNCTION {table}_fail_once TO PUBLIC")
    async with AsyncKalam(SERVER, repeat_writes=True) as db:
        await db.execute(f"INSERT INTO {table} (body) SELECT {table}_fail_once()")
        assert await db.value(f"SELECT count(*) FROM {table}") == 1
