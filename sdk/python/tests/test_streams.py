"""Durable streams."""

import asyncio
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from conftest import Proxy, crash_server, eventually

from kalamdb import AsyncKalam, Kalam, KalamError, _streams

pytestmark = pytest.mark.anyio


async def test_pieces_are_batched_and_never_repeated(proxy: Proxy) -> None:
    async with AsyncKalam(proxy.url) as db, AsyncKalam(user="ann") as ann:
        proxy.lose_response_to = b"Producer-Seq"
        async with db.as_user("ann").stream("answers/a b?") as out:
            for n in range(100):
                await out.write(f"{n} ")
            await out.flush()
            assert proxy.sent.count(b"Producer-Seq") == 2
            proxy.lose_response_to = b"Stream-Closed"
        assert [text async for text in ann.read_stream("answers/a b?")] == [out.text]


async def test_a_page_of_a_proxy_does_not_complete_an_append() -> None:
    bodies: list[bytes] = []

    async def respond(request: web.BaseRequest) -> web.Response:
        bodies.append(await request.read())
        if len(bodies) == 2:
            return web.Response(text="Sign in")
        return web.Response(headers={"Stream-Id": "1", "Stream-Next-Offset": "0"})

    async with (
        RawTestServer(respond) as proxy,
        AsyncKalam(f"http://127.0.0.1:{proxy.port}", token="token") as db,
        db.stream("answers/1") as out,
    ):
        await out.write("text")
    assert bodies == [b"", b"text", b"text", b""]


async def test_a_restart_resets_readers_and_fences_the_old_writer(db: AsyncKalam) -> None:
    ann = db.as_user("ann")
    seen: list[str] = []

    async def read() -> None:
        async for text in ann.read_stream("answers/2"):
            seen.append(text)

    reading = asyncio.create_task(read())
    with pytest.raises(KalamError, match="STREAM_RESTARTED"):
        async with ann.stream("answers/2", restart=True) as old:
            await old.write("old")
            await eventually(lambda: seen)
            async with ann.stream("answers/2", restart=True) as new:
                await old.write(" late")
                await new.write("new")
                await eventually(lambda: "new" in seen)
                await asyncio.gather(crash_server(), new.write(" text"))
    await reading
    assert seen == ["old", "", "new", "new text"]


def test_only_a_complete_stream_becomes_a_row(admin: Kalam, table: str) -> None:
    ann, path = admin.as_user("ann"), f"into/{table}/body/1"
    with pytest.raises(EOFError), ann.stream(path) as out:
        out.write("half")
        out.flush()
        raise EOFError
    assert ann.sql(f"SELECT body FROM {table}") == []
    with ann.stream(path, restart=True) as out:
        out.write("€" * 100_000)  # The first append ends inside a character.
    assert ann.value(f"SELECT body FROM {table}") == list(ann.read_stream(path))[-1] == "€" * 100_000
    ann.delete_stream(path)
    with pytest.raises(KalamError, match="NOT_FOUND"):
        ann.delete_stream(path)


async def test_an_empty_stream_yields_its_final_text(db: AsyncKalam) -> None:
    async with db.stream("answers/empty"):
        pass
    assert [text async for text in db.read_stream("answers/empty")] == [""]


async def test_appends_are_paced(proxy: Proxy, monkeypatch: pytest.MonkeyPatch) -> None:
    pauses: list[float] = []
    has_passed = asyncio.Event()

    async def pause(seconds: float) -> None:
        if seconds > 0:
            pauses.append(seconds)
            await has_passed.wait()

    monkeypatch.setattr(_streams, "time", SimpleNamespace(monotonic=lambda: 0.0))
    monkeypatch.setattr(_streams, "asyncio", SimpleNamespace(**{**vars(asyncio), "sleep": pause}))
    async with AsyncKalam(proxy.url) as db, db.stream("answers/paced") as out:
        await out.write("w")
        await out.flush()
        for _ in range(29):
            await out.write("w")
            await asyncio.sleep(0)
        assert (proxy.sent.count(b"Producer-Seq"), pauses) == (1, [0.1])
        has_passed.set()
        await out.flush()
        assert proxy.sent.count(b"Producer-Seq") == 2


def test_a_stream_can_have_a_lifetime(admin: Kalam) -> None:
    with admin.stream("answers/brief", ttl_seconds=3600):
        assert admin.value("SELECT expires_at FROM system.streams WHERE path = 'answers/brief'")
