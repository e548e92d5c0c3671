"""Workers: fetch messages, run a handler for each, and renew their leases until they are acknowledged or released.

Each held message has a task, which waits for the previous message with the same key and then for a free slot. No
message and no handler can end a worker; only a permanent error in its first request does.
"""

import asyncio
import base64
import inspect
import json
import secrets
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable
from contextlib import asynccontextmanager, suppress
from datetime import datetime, timezone
from functools import cached_property
from typing import Any, Generic, Literal, TypedDict

from ._errors import KalamError
from ._http import OUTAGE_SECONDS, Login, backoff, json_request, log, through_outage
from ._session import AsyncSession
from ._sql import SQL_PATH, AsyncBatch, Statements, quote
from ._values import Json, Model, decode, decoders, to_model

_POLL_SECONDS = 20
_MAX_HELD = 1000  # the server's limit for one request
_MAX_HELD_BYTES = 64 << 20  # limits the search for messages whose keys are not busy
_PREFETCH_SECONDS = 5  # A worker holds no more than it can process in this time, so that others are not left idle.
_FIRST_RENEWAL_SECONDS = 0.3  # shorter than any lease
_ACKNOWLEDGED = "55000"
_LEASE_LOST = "55P03"


def _read_payload(message: Json) -> object:
    text = base64.b64decode(message["payload"]).decode(errors="replace")
    try:
        row = json.loads(text)
    except ValueError:
        return text
    if columns := decoders(message.get("types", {})):
        decode(row, columns)
        decode(row.get("_old") or {}, columns)
        for name, change in row.get("_changes", {}).items():
            if name in columns:
                decode(change, {"old": columns[name], "new": columns[name]})
    return row


class Message(Generic[Model]):
    """A message of a topic."""

    def __init__(self, message: Json, model: type[Model] | None) -> None:
        self._message = message
        self._model = model
        self.topic: str = message["topic_id"]
        self.partition: int = message["partition_id"]
        self.offset: int = message["offset"]
        self.key: str | None = message["key"]
        """The row's primary key as a string, or the key with which the message was published."""
        self.op: Literal["Insert", "Update", "Delete", "Publish"] = message["op"]
        self.user: str | None = message.get("user") or None
        """The user who owns the row."""
        self.actor: str | None = message.get("actor")
        """The account that wrote the row on the user's behalf."""
        self.cause: Literal["write", "undo", "migration", "restore"] | None = message.get("cause")
        self.timestamp = datetime.fromtimestamp(message["timestamp_ms"] / 1000, timezone.utc)
        self.delivery_count: int = message["delivery_count"]
        """The number of deliveries to the group, starting at 1."""
        self.attempt = 1
        """The number of this attempt within the delivery, starting at 1."""

    @cached_property
    def row(self) -> Model:
        """The row, or the published value, which is parsed if it is JSON. Raises KalamError if the model rejects it."""
        return to_model(_read_payload(self._message), self._model)


class WorkerOptions(TypedDict, total=False):
    concurrency: int
    """The number of messages that are processed at the same time, from 1 (the default) to 1000."""
    prefetch: int
    """The number of messages that a fast worker may hold, at most 1000. The default is 5 per handler, or 20."""
    attempts: int
    """The number of times that the handler is called for one delivery. The default is 3."""
    start: Literal["latest", "earliest"]
    """The position of a new group. The default is `latest`."""
    order_by: Callable[[Message[Any]], Hashable]
    """Returns the key by which messages stay in order. The default is the user and the message's key."""


def _default_order(message: Message[Any]) -> Hashable:
    return (message.partition, message.offset) if message.key is None else (message.user, message.key)


class AsyncJob(Message[Model]):
    """A leased message. It is acknowledged when the handler returns, unless `once` has already done so."""

    def __init__(self, worker: "Worker[Model]", message: Json) -> None:
        super().__init__(message, worker.model)
        self._worker = worker
        self._started = False
        self._settled = False  # acknowledged, released, or leased to another worker

    @property
    def as_user(self) -> AsyncSession:
        """Acts as the user who owns the row. Raises ValueError if the message has no user."""
        if self.user is None:
            raise ValueError("the message has no user")
        return AsyncSession(self._worker.login, self.user)

    @asynccontextmanager
    async def once(self) -> AsyncIterator[AsyncBatch]:
        """Commits the block's statements together with the acknowledgment, so that they take effect exactly once.

        They run as the message's user, if it has one. If the message was already acknowledged elsewhere, they are
        discarded. If another worker holds it, the block raises KalamError with SQLSTATE 55P03.
        """
        if self._settled:
            raise RuntimeError("the message is already acknowledged or released")
        worker = self._worker
        statements = Statements()
        # If a response is lost and the request is repeated, this statement fails before any other runs.
        statements.add(f"{worker.ack_sql} PARTITION {self.partition} OFFSET {self.offset}", [worker.group], None)
        yield AsyncBatch(statements, self.user)
        body = await through_outage(lambda: statements.end(worker.login))
        try:
            await through_outage(lambda: worker.login.post(SQL_PATH, body, repeatable=True))
        except KalamError as error:
            # The application's statements can fail with the same SQLSTATEs as the ACK.
            if (number := error.statement or 0) > 1:
                error.statement = number - 1
                error.message = error.message.replace(f"Statement {number} ", f"Statement {number - 1} ", 1)
                raise
            if error.sqlstate != _ACKNOWLEDGED:
                self._settled = error.sqlstate == _LEASE_LOST
                raise
        self._settled = True


Handler = Callable[[AsyncJob[Model]], Awaitable[None]]


def reject_generator(handler: object) -> None:
    """Raises TypeError for a handler with `yield`, because calling it would not run its body."""
    if inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
        raise TypeError("a handler cannot use yield; write its output to a stream instead")


def reject_deferred(result: object) -> None:
    """Raises TypeError if a handler has returned its work instead of running it, which a decorator can conceal."""
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("the handler returned a coroutine that never ran; await it in a handler of AsyncKalam")
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError("the handler returned a generator that never ran; write its output to a stream instead")


class Worker(Generic[Model]):
    """One member of a consumer group. An instance runs only once."""

    def __init__(
        self,
        login: Login,
        topic: str,
        group: str,
        model: type[Model] | None,
        handler: Callable[[AsyncJob[Model]], Awaitable[object]],
        options: WorkerOptions,
    ) -> None:
        if unknown := options.keys() - WorkerOptions.__annotations__.keys():
            raise TypeError(f"unknown worker options: {', '.join(sorted(unknown))}")
        self._concurrency = options.get("concurrency", 1)
        self._prefetch = options.get("prefetch", min(_MAX_HELD, max(20, 5 * self._concurrency)))
        self._attempts = options.get("attempts", 3)
        if not all(1 <= n <= _MAX_HELD for n in (self._concurrency, self._prefetch, self._attempts)):
            raise ValueError(f"concurrency, prefetch and attempts must be between 1 and {_MAX_HELD}")
        self._start = options.get("start", "latest").capitalize()
        self._order_by = options.get("order_by", _default_order)
        name = secrets.token_hex(8)
        self.login = login
        self.group = group
        self.model = model
        self.ack_sql = f"ACK {'.'.join(map(quote, topic.split('.')))} GROUP $1 CONSUMER '{name}'"
        self._member = {"topic_id": topic, "group_id": group, "consumer_id": name}
        self._handler = handler
        self._slots = asyncio.Semaphore(self._concurrency)
        self._capacity = self._concurrency
        self._held: dict[tuple[int, int], AsyncJob[Model]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._last_of_key: dict[Hashable, asyncio.Event] = {}
        self._next_acks: dict[int, tuple[list[int], asyncio.Task[bool]]] = {}  # by partition
        self._progress = asyncio.Event()
        self._stopping = False

    async def _post(self, action: str, **fields: Any) -> Json:
        request = json_request(f"/v1/api/topics/{action}", self._member | fields, repeatable=True)
        request.waits = fields.get("timeout_seconds", 0)
        return (await self.login.send(request)).json()

    async def run(self, stop: asyncio.Event, grace: float) -> None:
        """Works until `stop` is set or the task is canceled. Sets `stop` if it fails, so that the other workers end."""
        fetching = asyncio.create_task(self._fetch())
        fetching.add_done_callback(lambda _: stop.set())
        renewing = asyncio.create_task(self._renew())
        try:
            await stop.wait()
            if fetching.done():
                fetching.result()
        finally:
            self._stopping = True
            fetching.cancel()
            try:
                unstarted = [job for job in self._held.values() if not job._started]
                await asyncio.gather(*(self._release(job, unstarted=True) for job in unstarted))
                if self._tasks:
                    await asyncio.wait(self._tasks, timeout=grace)
            finally:
                for task in (renewing, *self._tasks):
                    task.cancel()
                await asyncio.gather(fetching, renewing, *self._tasks, return_exceptions=True)

    def _count_wanted(self) -> int:
        """Returns how many messages to fetch now: enough to refill the prefetched ones, or one per idle handler."""
        held = len(self._held)
        if held < self._concurrency or held <= self._capacity / 2:
            return self._capacity - held
        # A crash counts as a delivery of every held message, so a large backlog must not be taken repeatedly.
        if any(job.delivery_count > 1 and not job._started for job in self._held.values()):
            return 0
        for_idle = min(self._concurrency - len(self._last_of_key), _MAX_HELD - held)
        if for_idle <= 0 or sum(len(job._message["payload"]) for job in self._held.values()) >= _MAX_HELD_BYTES:
            return 0
        return for_idle

    async def _fetch(self) -> None:
        has_worked = False
        failures = 0
        while True:
            await asyncio.sleep(0)  # lets new tasks register their keys
            if not (wanted := self._count_wanted()):
                self._progress.clear()
                await self._progress.wait()
                continue
            try:
                wait = _POLL_SECONDS if has_worked else 0
                batch = await self._post("consume", start=self._start, limit=wanted, timeout_seconds=wait)
            except Exception as error:  # The application's token function can raise anything.
                if not has_worked and not (isinstance(error, KalamError) and error.retryable):
                    raise
                if isinstance(error, KalamError) and error.status == 404:
                    self._start = "Earliest"  # If the topic is created again, no message may be missed.
                failures += 1
                log.warning("cannot consume %s, retrying: %s", self._member["topic_id"], error)
                await asyncio.sleep(backoff(failures))
                continue
            has_worked, failures = True, 0
            for message in batch["messages"]:
                job = AsyncJob(self, message)
                # A restarted server delivers the messages again that are still in progress here.
                known = self._held.get((job.partition, job.offset))
                if known is None or known._settled:
                    self._held[job.partition, job.offset] = job
                    task = asyncio.create_task(self._process(job))
                    self._tasks.add(task)
                    task.add_done_callback(self._tasks.discard)

    async def _renew(self) -> None:
        interval = _FIRST_RENEWAL_SECONDS
        while True:
            await asyncio.sleep(interval)
            held = {position: job for position, job in self._held.items() if not job._settled}
            if not held:
                continue
            try:
                response = await self._post("renew", messages=[{"partition_id": p, "offset": o} for p, o in held])
            except Exception as error:
                log.warning("cannot renew the leases of %s: %s", self._member["topic_id"], error)
                continue
            interval = response["visibility_timeout_seconds"] / 3
            for lost in response["lost"]:
                job = held[lost["partition_id"], lost["offset"]]
                job._settled |= not job._started

    @asynccontextmanager
    async def _in_order(self, key: Hashable) -> AsyncIterator[None]:
        previous = self._last_of_key.get(key)
        done = self._last_of_key[key] = asyncio.Event()
        try:
            if previous:
                await previous.wait()
            yield
        finally:
            done.set()
            if self._last_of_key.get(key) is done:
                del self._last_of_key[key]

    async def _process(self, job: AsyncJob[Model]) -> None:
        try:
            async with self._in_order(self._order_by(job)), self._slots:
                if not job._settled and not self._stopping:
                    job._started = True
                    started_at = time.monotonic()
                    await self._handle(job)
                    affordable = int(self._concurrency * _PREFETCH_SECONDS / (time.monotonic() - started_at + 0.001))
                    self._capacity = max(self._concurrency, min(self._prefetch, affordable))
        except Exception as error:
            log.exception("message %d:%d of %s failed", job.partition, job.offset, job.topic)
            # The delay doubles, so that a long outage of another service does not use up the deliveries.
            delay = min(300, 5 << min(job.delivery_count - 1, 6))
            await self._release(job, delay_seconds=delay, reason=f"{type(error).__name__}: {error}"[:200])
        finally:
            await self._release(job)
            if self._held.get((job.partition, job.offset)) is job:
                del self._held[job.partition, job.offset]
            self._progress.set()

    async def _handle(self, job: AsyncJob[Model]) -> None:
        """Calls the handler until it succeeds, and acknowledges the message. An outage is not a failed attempt."""
        failures = 0
        outage_end = None
        while True:
            try:
                reject_deferred(await self._handler(job))
                break
            except Exception as error:
                is_outage = isinstance(error, KalamError) and (error.unavailable or error.status == 507)
                if job._settled or self._stopping or (job.attempt >= self._attempts and not is_outage):
                    raise
                if is_outage:
                    outage_end = outage_end or time.monotonic() + OUTAGE_SECONDS
                    if time.monotonic() > outage_end:
                        raise  # A statement that always times out must eventually reach the topic's max_deliveries.
                log.warning("message %d:%d of %s failed, retrying: %s", job.partition, job.offset, job.topic, error)
            failures += 1
            job.attempt += not is_outage
            await asyncio.sleep(backoff(failures))
            if self._stopping:
                return
        if not job._settled:
            await self._acknowledge(job)
            job._settled = True

    async def _acknowledge(self, job: AsyncJob[Model]) -> None:
        """Shares one request among the jobs of a partition that finish together, because requests dominate the cost."""
        if job.partition not in self._next_acks:
            self._next_acks[job.partition] = [], asyncio.create_task(self._acknowledge_together(job.partition))
        offsets, together = self._next_acks[job.partition]
        offsets.append(job.offset)
        if not await together:
            await through_outage(lambda: self._post("ack", partition_id=job.partition, offset=job.offset))

    async def _acknowledge_together(self, partition: int) -> bool:
        """Returns False if the jobs must acknowledge separately, for example because one of them lost its lease."""
        offsets, _ = self._next_acks.pop(partition)
        if len(offsets) > 1:
            sql = ";".join(f"{self.ack_sql} PARTITION {partition} OFFSET {offset}" for offset in offsets)
            with suppress(KalamError):
                await self.login.post(SQL_PATH, {"sql": sql, "params": [self.group], "transaction": True})
                return True
        return False

    async def _release(self, job: AsyncJob[Model], **fields: object) -> None:
        if not job._settled:
            job._settled = True
            with suppress(Exception):  # The message is delivered again anyway when its lease expires.
                await self._post("nack", partition_id=job.partition, offset=job.offset, **fields)
