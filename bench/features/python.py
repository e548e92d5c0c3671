"""The workers of python.ts. Each variant reads the same messages in its own consumer group."""

import asyncio
import itertools
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime

from kalamdb import AsyncJob, AsyncKalam, Job, Kalam

COUNT = int(sys.argv[1])


@dataclass
class Question:
    id: int
    body: str
    sent_at: datetime


@contextmanager
def measure(name: str) -> Iterator[None]:
    started = time.process_time()
    yield
    print(f"{name:<20}{COUNT / (time.process_time() - started):>7,.0f} messages per CPU second")


async def run_async(action: str) -> None:
    handled = itertools.count(1)
    async with AsyncKalam() as db:

        @db.worker("app.work", group=f"async-{action}", model=Question, start="earliest", concurrency=20)
        async def answer(job: AsyncJob[Question]) -> None:
            body = job.row.body.upper()
            if action == "once":
                async with job.once() as tx:
                    await tx.insert("app.answers", body=body)
            if next(handled) == COUNT:
                db.stop()

        await db.run()


def run_sync(action: str) -> None:
    handled = itertools.count(1)
    with Kalam() as db:

        @db.worker("app.work", group=f"sync-{action}", model=Question, start="earliest", concurrency=20)
        def answer(job: Job[Question]) -> None:
            body = job.row.body.upper()
            if action == "once":
                with job.once() as tx:
                    tx.insert("app.answers", body=body)
            if next(handled) == COUNT:
                db.stop()

        db.run()


print(f"Python {sys.version}")
for action in ("ack", "once"):
    with measure(f"AsyncKalam, {action}"):
        asyncio.run(run_async(action))
    with measure(f"Kalam, {action}"):
        run_sync(action)
