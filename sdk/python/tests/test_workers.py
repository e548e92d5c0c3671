"""Workers: order, retries, leases, crashes and shutdown."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import date
from types import SimpleNamespace
from typing import Any

import pytest
from conftest import PATIENCE_SECONDS, Proxy, crash_server, eventually
from fastapi import FastAPI

from kalamdb import AsyncJob, AsyncKalam, Job, Kalam, KalamError, _worker
from kalamdb.fastapi import lifespan

pytestmark = pytest.mark.anyio


@pytest.fixture
def topic(admin: Kalam, table: str) -> str:
    admin.execute(f"CREATE TOPIC {table}_q; ALTER TOPIC {table}_q ADD SOURCE {table} ON INSERT WHERE body = 'question'")
    return f"{table}_q"


@asynccontextmanager
async def running(db: AsyncKalam, grace: float = 30) -> AsyncIterator[None]:
    task = asyncio.create_task(db.run(grace=grace, signals=False))
    try:
        yield
    finally:
        db.stop()
        await task


def available(admin: Kalam, topic: str) -> list[int]:
    """Returns the offsets that another member of the group receives."""
    return [row["offset"] for row in admin.sql(f"CONSUME FROM {topic} GROUP 'g'")]


async def test_keys_stay_in_order_through_retries(db: AsyncKalam, topic: str) -> None:
    for n in range(30):
        await db.publish(topic, n, key=str(n % 3))
    done: list[int] = []

    @db.worker(topic, group="g", model=int, concurrency=20)
    async def handle(job: AsyncJob[int]) -> None:
        if job.row == 0 and job.attempt == 1:
            await eventually(lambda: len(done) == 20)
            raise ValueError
        done.append(job.row)

    async with running(db):
        await eventually(lambda: len(done) == 30)
    assert sorted(done, key=lambda n: n % 3) == sorted(range(30), key=lambda n: n % 3)


async def test_a_backlog_of_one_key_does_not_delay_others(db: AsyncKalam, topic: str) -> None:
    for n in range(61):
        await db.publish(topic, n, key="backlog" if n < 60 else "other")
    done: list[int] = []

    @db.worker(topic, group="g", model=int, start="earliest", concurrency=4)
    async def handle(job: AsyncJob[int]) -> None:
        if job.row == 0:
            await eventually(lambda: done == [60])
        done.append(job.row)

    async with running(db):
        await eventually(lambda: len(done) == 61)
    assert done == [60, *range(60)]


async def test_a_large_backlog_is_read_again(db: AsyncKalam, admin: Kalam, topic: str) -> None:
    for first in range(0, 1100, 100):
        admin.execute(";".join(f"PUBLISH TO {topic} KEY 'backlog' VALUE '{n}'" for n in range(first, first + 100)))
    await db.publish(topic, 1100, key="other")
    done: list[int] = []
    fetched: dict[int, object] = {}
    read_again: list[int] = []

    def order_by(message: Any) -> str:
        fetched[message.offset] = message
        return str(message.key)

    @db.worker(topic, group="g", model=int, start="earliest", concurrency=2, order_by=order_by)
    async def handle(job: AsyncJob[int]) -> None:
        if job.row == 0:
            await eventually(lambda: done == [1100])
        if fetched[job.offset] is not job:
            read_again.append(job.row)
        done.append(job.row * job.delivery_count)
        if len(done) == 1101:
            db.stop()

    await asyncio.wait_for(db.run(signals=False), PATIENCE_SECONDS)
    assert done == [1100, *range(1100)]
    assert read_again == [*range(1001, 1100)]


async def test_an_account_with_for_stores_its_backlog(admin: Kalam, topic: str) -> None:
    admin.execute("CREATE USER 'bound_worker' PASSWORD 'Long-Enough-7!' ROLE service FOR 'ann'")
    for first in range(0, 1100, 100):
        admin.execute(";".join(f"PUBLISH TO {topic} KEY 'backlog' VALUE '{n}'" for n in range(first, first + 100)))
    fetched: list[int] = []
    done: list[int] = []

    def order_by(message: Any) -> str:
        fetched.append(message.offset)
        return str(message.key)

    async with AsyncKalam(user="bound_worker") as db:

        @db.worker(topic, group="bound_worker", model=int, start="earliest", concurrency=2, order_by=order_by)
        async def handle(job: AsyncJob[int]) -> None:
            if job.row == 0:
                await eventually(lambda: len(fetched) > 1001)
            done.append(job.row)
            if len(done) == 1100:
                db.stop()

        await asyncio.wait_for(db.run(signals=False), PATIENCE_SECONDS)
    assert done == [*range(1100)]


async def test_a_bad_message_is_released_with_its_reason(db: AsyncKalam, admin: Kalam, topic: str) -> None:
    await db.publish(topic, "text")
    await db.publish(topic, 1)
    calls = []

    @db.worker(topic, group="g", model=int, start="earliest", attempts=2)
    async def handle(job: AsyncJob[int]) -> None:
        calls.append((job.offset, job.attempt))
        if job.row == 1:
            db.stop()

    await db.run()
    assert calls == [(0, 1), (0, 2), (1, 1)]
    assert "does not match int" in str(admin.sql("SELECT * FROM system.topic_groups WHERE topic_id = $1", topic))


async def test_once_survives_a_lost_response(proxy: Proxy, admin: Kalam, table: str, topic: str) -> None:
    admin.as_user("ann").insert(table, id=1, body="question")
    outcomes = []
    async with AsyncKalam(proxy.url) as db:

        @db.worker(topic, group="g", start="earliest")
        async def handle(job: AsyncJob) -> None:
            db.stop()
            with pytest.raises(KalamError, match="Statement 1 failed"):
                async with job.once() as tx:
                    await tx.as_service().execute("DO $$ BEGIN RAISE EXCEPTION 'no' USING ERRCODE = '55000'; END $$")
            proxy.lose_response_to = b"ACK"
            async with job.once() as tx:
                await tx.insert(table, body="answer")
            outcomes.append(await job.as_user.value(f"SELECT count(*) FROM {table} WHERE body = 'answer'"))

        await db.run()
    assert (outcomes, proxy.sent.count(b"ACK "), available(admin, topic)) == ([1], 3, [])


@pytest.mark.parametrize("is_lost", [False, True])
async def test_acknowledgments_share_a_request(
    proxy: Proxy, admin: Kalam, topic: str, is_lost: bool, caplog: pytest.LogCaptureFixture
) -> None:
    for n in range(5):
        admin.publish(topic, n)
    proxy.lose_response_to = b"ACK" if is_lost else None
    async with AsyncKalam(proxy.url) as db:

        @db.worker(topic, group="g", start="earliest", concurrency=5)
        async def handle(job: AsyncJob) -> None:
            db.stop()

        await db.run()
    assert (proxy.sent.count(b"/api/sql"), proxy.sent.count(b"/topics/ack"), caplog.text) == (1, 5 * is_lost, "")
    assert admin.value("SELECT lag FROM system.topic_groups WHERE topic_id = $1", topic) == 0


async def test_a_server_crash_repeats_nothing(db: AsyncKalam, table: str, topic: str) -> None:
    ann = db.as_user("ann")
    await ann.execute(f"INSERT INTO {table} (id, body) SELECT i, 'question' FROM generate_series(1, 40) g(i)")
    crashed = asyncio.Event()

    @db.worker(topic, group="g", start="earliest", concurrency=5)
    async def handle(job: AsyncJob) -> None:
        if job.offset == 10 and not crashed.is_set():
            crashed.set()
            await crash_server()
        async with job.once() as tx:
            await tx.insert(table, body=job.key)

    answers = f"SELECT id, body FROM {table} WHERE body <> 'question'"
    async with ann.watch(answers) as live, running(db):
        while len(rows := await anext(live)) < 40:
            pass
    for found in (rows, await ann.sql(answers)):
        assert sorted(int(row["body"]) for row in found) == list(range(1, 41))


async def test_leases_are_renewed_until_the_grace_period_ends(
    proxy: Proxy, admin: Kalam, table: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    pauses: list[float] = []

    async def skip_pause(seconds: float) -> None:
        pauses.append(seconds)
        await asyncio.sleep(0)

    monkeypatch.setattr(_worker, "asyncio", SimpleNamespace(**{**vars(asyncio), "sleep": skip_pause}))
    topic = f"{table}_q"
    admin.execute(f"CREATE TOPIC {topic} WITH (visibility_timeout_seconds = 600)")
    admin.publish(topic, {})
    async with AsyncKalam(proxy.url) as db:

        @db.worker(topic, group="g", start="earliest")
        async def handle(job: AsyncJob) -> None:
            await asyncio.Event().wait()

        async with running(db, grace=0):
            await eventually(lambda: proxy.received.count(b'"lost":[]') >= 4)
            assert (available(admin, topic), max(pauses)) == ([], 200)
    assert available(admin, topic) == [0]


def test_sigterm_finishes_running_handlers_and_releases_the_rest(admin: Kalam, topic: str) -> None:
    for _ in range(3):
        admin.publish(topic, {}, key="same")
    released: list[int] = []
    with Kalam() as db:

        @db.worker(topic, group="g", start="earliest", concurrency=3)
        def handle(job: Job) -> None:
            os.kill(os.getpid(), signal.SIGTERM)
            while len(released) < 2:
                released.extend(available(admin, topic))

        db.run()
    assert sorted(released) == [1, 2]
    assert admin.value("SELECT lag FROM system.topic_groups WHERE topic_id = $1", topic) == 2
    assert signal.getsignal(signal.SIGTERM) == signal.SIG_DFL


def test_a_missing_topic_stops_all_workers(topic: str) -> None:
    with Kalam() as db, pytest.raises(KalamError, match="NOT_FOUND"):
        for name in (topic, "app.missing"):
            db.worker(name, group="g")(print)
        db.run()


async def test_failed_workers_stop_a_fastapi_application(db: AsyncKalam, monkeypatch: pytest.MonkeyPatch) -> None:
    signals: list[int] = []
    monkeypatch.setattr(signal, "raise_signal", signals.append)

    @db.worker("app.missing", group="g")
    async def handle(job: AsyncJob) -> None: ...

    async with lifespan(db)(FastAPI()):
        await eventually(lambda: signals == [signal.SIGTERM])


async def test_endless_timeouts_release_the_message(
    db: AsyncKalam, admin: Kalam, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kalamdb._worker.OUTAGE_SECONDS", 0.05)
    await db.publish(topic, {})

    @db.worker(topic, group="g", start="earliest")
    async def handle(job: AsyncJob) -> None:
        raise KalamError("NETWORK", "timed out")

    group = "SELECT * FROM system.topic_groups WHERE topic_id = $1"
    async with running(db):
        await eventually(lambda: "timed out" in str(admin.sql(group, topic)))


async def test_generators_are_rejected(db: AsyncKalam, admin: Kalam) -> None:
    def blocking(job: object) -> Any:
        yield

    async def asynchronous(job: object) -> Any:
        yield

    for client in (db, admin):
        for handler in (blocking, asynchronous):
            with pytest.raises(TypeError, match="yield"):
                client.worker("app.any", group="g")(handler)


@pytest.mark.parametrize("defer", [lambda: asyncio.sleep(0), lambda: (n for n in [1])])
def test_work_that_never_ran_fails_the_attempt(topic: str, defer: Any) -> None:
    seen = []
    with Kalam() as db:
        db.publish(topic, 1, key="k")
        db.publish(topic, 2, key="k")

        @db.worker(topic, group="g", model=int, start="earliest", attempts=2)
        def handle(job: Job[int]) -> Any:
            seen.append(job.row)
            return defer() if job.row == 1 else db.stop()

        db.run(signals=False)
    assert seen == [1, 1, 2]


def test_an_older_message_receives_added_columns(admin: Kalam, table: str, topic: str) -> None:
    admin.insert(table, id=1, body="question")
    for change in (
        "RENAME scan TO picture",
        "ADD scan INT DEFAULT 5",
        "ADD tone TEXT",
        "ADD due DATE NOT NULL DEFAULT '2030-01-02'",
        "ALTER due SET DEFAULT '2040-01-01'",
        "ADD tag UUID NOT NULL DEFAULT gen_random_uuid()",
    ):
        admin.execute(f"ALTER TABLE {table} {change}")
    seen = []
    with Kalam() as db:

        @db.worker(topic, group="g", start="earliest")
        def handle(job: Job) -> None:
            db.stop()
            seen.append({name: value for name, value in job.row.items() if name[0] != "_"})

        db.run(signals=False)
    assert seen == [{"id": "1", "body": "question", "scan": None, "tone": None, "due": date(2030, 1, 2)}]
