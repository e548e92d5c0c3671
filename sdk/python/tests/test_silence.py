"""Servers that stop responding without closing their connections."""

import asyncio
import os
import socket
from collections.abc import Callable
from typing import Any

import pytest
from conftest import SERVER, Proxy, eventually

from kalamdb import AsyncKalam, Kalam, KalamError, _http

pytestmark = pytest.mark.anyio


@pytest.fixture(autouse=True)
def ticks(proxy: Proxy, monkeypatch: pytest.MonkeyPatch) -> Callable[[], int]:
    """Shortens the ticks, but ends none before a healthy server has answered its probe. Returns their counter."""
    wait, probe = asyncio.wait, _http.Servers._probe
    probes: list[asyncio.Task[Any]] = []
    count = 0

    async def track(servers: _http.Servers, url: str) -> None:
        if (url == SERVER or (url == proxy.url and not proxy.n_silent)) and (task := asyncio.current_task()):
            probes.append(task)
        await probe(servers, url)

    async def tick(tasks: Any, **options: Any) -> Any:
        nonlocal count
        done, pending = await wait(tasks, **options)
        if not done:
            if own := [task for task in probes if task.get_loop() is asyncio.get_running_loop()]:
                await wait(own)
            count += 1
        return done, pending

    monkeypatch.setattr(_http, "_TICK_SECONDS", 0.05)
    monkeypatch.setattr(_http.Servers, "_probe", track)
    monkeypatch.setattr(asyncio, "wait", tick)
    return lambda: count


@pytest.fixture
def open_gate(admin: Kalam, table: str) -> Callable[[int], object]:
    """Creates the function {table}_wait(n), which runs until the test opens the gate n."""
    admin.execute(f"CREATE SEQUENCE {table}_gate")
    admin.execute(f"""CREATE FUNCTION {table}_wait(n INT) RETURNS INT SECURITY DEFINER LANGUAGE plpgsql AS $$ BEGIN
        WHILE nextval('{table}_gate') < n::bigint * 1000000000 LOOP PERFORM pg_sleep(0.001); END LOOP;
        RETURN n;
    END $$""")
    admin.execute(f"GRANT EXECUTE ON FUNCTION {table}_wait TO PUBLIC")
    return lambda n: admin.value(f"SELECT setval('{table}_gate', {n * 10**9})")


async def pass_ticks(ticks: Callable[[], int], n: int) -> None:
    end = ticks() + n
    await eventually(lambda: ticks() >= end)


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


async def test_a_slow_statement_runs_once(
    proxy: Proxy, table: str, ticks: Callable[[], int], open_gate: Callable[[int], object]
) -> None:
    async with AsyncKalam(proxy.url, timeout=3600) as db:
        slow = asyncio.create_task(db.value(f"SELECT {table}_wait(1)"))
        await eventually(lambda: b"_wait(1)" in proxy.sent)
        await pass_ticks(ticks, 8)
        open_gate(1)
        await slow
        assert proxy.sent.count(b"_wait(1)") == 1


async def test_a_write_does_not_fail_while_its_copy_can_commit(
    proxy: Proxy,
    admin: Kalam,
    table: str,
    ticks: Callable[[], int],
    open_gate: Callable[[int], object],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(_http, "_STANDALONE", b"the server stands for a cluster")
    admin.execute(f"CREATE SEQUENCE {table}_runs")
    admin.execute(f"""CREATE FUNCTION {table}_fail_once() RETURNS TEXT SECURITY DEFINER LANGUAGE plpgsql AS $$ BEGIN
        IF nextval('{table}_runs') = 1 THEN PERFORM {table}_wait(1); RAISE 'the first run fails'; END IF;
        PERFORM {table}_wait(2);
        RETURN 'once';
    END $$""")
    admin.execute(f"GRANT EXECUTE ON FUNCTION {table}_fail_once TO PUBLIC")
    async with AsyncKalam(proxy.url, timeout=3600, repeat_writes=True) as db:
        write = asyncio.create_task(db.execute(f"INSERT INTO {table} (body) SELECT {table}_fail_once()"))
        await eventually(lambda: proxy.sent.count(b"_fail_once()") >= 2)
        open_gate(1)
        await eventually(lambda: b"the first run fails" in proxy.received)
        await pass_ticks(ticks, 1)
        open_gate(2)
        await write
        assert await db.value(f"SELECT count(*) FROM {table}") == 1
