"""The synchronous API. Each class wraps its asynchronous counterpart, which runs on one background event loop.

This module contains no protocol logic. The loop keeps renewing leases and reading sockets while the application
blocks. A statement with a prompt response needs no loop, so it completes in the calling thread. Handlers and
transaction functions never run on it.
"""

import asyncio
import functools
import inspect
import os
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, AbstractContextManager, contextmanager, nullcontext
from typing import Any, Concatenate, Self, Unpack, cast

from ._client import AsyncKalam, AsyncUser, ClientOptions, on_termination
from ._loop import background_loop
from ._session import AsyncSession
from ._sql import AsyncBatch, AsyncQueries, AsyncTransaction, Attempt
from ._streams import AsyncStreamWriter
from ._values import Row
from ._worker import AsyncJob, Message, WorkerOptions, reject_deferred, reject_generator


def _wait[T](work: Awaitable[T]) -> T:
    """Awaits `work` on the background loop, and cancels it if the caller is interrupted."""

    async def run() -> T:
        return await work

    return _finish(run())


def _finish[T](coroutine: Coroutine[Any, Any, T]) -> T:
    future = asyncio.run_coroutine_threadsafe(coroutine, background_loop())
    try:
        return future.result()
    finally:
        future.cancel()


def _start_here[T](work: Awaitable[T]) -> T:
    """Runs a statement in the calling thread until it awaits `enter_loop`, and the rest on the background loop."""
    # A greenlet would continue in a forked child, and read its parent's response.
    if asyncio._get_running_loop() or "gevent" in sys.modules:
        return _wait(work)
    coroutine = cast("Coroutine[Any, Any, T]", work)
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    return _finish(coroutine)


def _inline[T](work: Awaitable[T]) -> T:
    """Runs a coroutine that never waits in the calling thread, which is much cheaper than a switch to the loop."""
    try:
        next(work.__await__())
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("the coroutine needs an event loop")


def _blocking[T, **P](
    method: Callable[Concatenate[Any, P], Awaitable[T]], wait: Callable[[Awaitable[T]], T] = _wait
) -> Callable[Concatenate[Any, P], T]:
    """Returns a blocking method with the signature and documentation of an asynchronous one."""

    @functools.wraps(method)
    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return wait(method(self._inner, *args, **kwargs))

    return call


@contextmanager
def _entered[T, U](
    manager: AbstractAsyncContextManager[T], wrap: Callable[[T], U], enter: Callable[[Awaitable[T]], T] = _wait
) -> Iterator[U]:
    process = os.getpid()  # A forked child that leaves the block must not end its parent's transaction or stream.
    value = enter(manager.__aenter__())
    try:
        yield wrap(value)
    except BaseException:
        # The original exception stays in this thread, because KeyboardInterrupt or SystemExit would stop the loop.
        if os.getpid() == process:
            _wait(manager.__aexit__(RuntimeError, RuntimeError("the block was aborted"), None))
        raise
    if os.getpid() == process:
        _wait(manager.__aexit__(None, None, None))


def _iterate[T](source: AsyncIterator[T]) -> Iterator[T]:
    while (item := _wait(anext(source, None))) is not None:
        yield item


class Queries:
    """The methods that run statements. `params` are the values of $1, $2 and so on. Failures raise KalamError."""

    sql = _blocking(AsyncQueries.sql, _start_here)
    first = _blocking(AsyncQueries.first, _start_here)
    value = _blocking(AsyncQueries.value, _start_here)
    execute = _blocking(AsyncQueries.execute, _start_here)
    insert = _blocking(AsyncQueries.insert, _start_here)
    call = _blocking(AsyncQueries.call, _start_here)
    call_rows = _blocking(AsyncQueries.call_rows, _start_here)


class Transaction(Queries):
    """The blocking form of `AsyncTransaction`."""

    def __init__(self, inner: AsyncTransaction) -> None:
        self._inner = inner

    def as_user(self, user: str) -> Transaction:
        return Transaction(self._inner.as_user(user))


class Batch:
    """The blocking form of `AsyncBatch`."""

    def __init__(self, inner: AsyncBatch) -> None:
        self._inner = inner

    execute = _blocking(AsyncBatch.execute, _inline)
    insert = _blocking(AsyncBatch.insert, _inline)

    def as_user(self, user: str) -> Batch:
        return Batch(self._inner.as_user(user))

    def as_service(self) -> Batch:
        return Batch(self._inner.as_service())


class StreamWriter:
    """The blocking form of `AsyncStreamWriter`."""

    def __init__(self, inner: AsyncStreamWriter) -> None:
        self._inner = inner

    write = _blocking(AsyncStreamWriter.write)
    flush = _blocking(AsyncStreamWriter.flush)

    @property
    def text(self) -> str:
        return self._inner.text


class Session(Queries):
    """The blocking form of `AsyncSession`."""

    def __init__(self, inner: AsyncSession) -> None:
        self._inner = inner

    upload = _blocking(AsyncSession.upload)
    download = _blocking(AsyncSession.download)
    delete_stream = _blocking(AsyncSession.delete_stream)

    def transaction(self, *, reason: str | None = None) -> AbstractContextManager[Transaction]:
        return _entered(self._inner.transaction(reason=reason), Transaction)

    def transact[T](self, work: Callable[[Transaction], T], *, reason: str | None = None) -> T:
        attempt = Attempt(self._inner._login, self._inner._user, reason)
        while True:
            try:
                with _entered(attempt.open(), Transaction) as transaction:
                    return work(transaction)
            except Exception as error:
                attempt = _wait(attempt.retry(error))

    def batch(self, *, idempotency_key: str | None = None, reason: str | None = None) -> AbstractContextManager[Batch]:
        return _entered(self._inner.batch(idempotency_key=idempotency_key, reason=reason), Batch)

    def watch[Model = Row](
        self, sql: str, /, *params: object, model: type[Model] | None = None
    ) -> AbstractContextManager[Iterator[list[Model]]]:
        return _entered(self._inner.watch(sql, *params, model=model), _iterate)

    def stream(
        self, path: str, *, restart: bool = False, ttl_seconds: int | None = None
    ) -> AbstractContextManager[StreamWriter]:
        return _entered(self._inner.stream(path, restart=restart, ttl_seconds=ttl_seconds), StreamWriter)

    def read_stream(self, path: str, *, writer: str | None = None) -> Iterator[str]:
        return _iterate(self._inner.read_stream(path, writer=writer))


class User(Session):
    """The blocking form of `AsyncUser`."""

    def __init__(self, inner: AsyncUser) -> None:
        super().__init__(inner)
        self.id, self.role, self.email = inner.id, inner.role, inner.email

    update_user = _blocking(AsyncUser.update_user)


class Job[Model = Row](Message[Model]):
    """The blocking form of `AsyncJob`."""

    def __init__(self, inner: AsyncJob[Model]) -> None:
        super().__init__(inner._message, inner._model)
        self.attempt = inner.attempt
        self._inner = inner

    @property
    def as_user(self) -> Session:
        return Session(self._inner.as_user)

    def once(self) -> AbstractContextManager[Batch]:
        return _entered(self._inner.once(), Batch, _inline)


type Handler[Model] = Callable[[Job[Model]], None]


class Kalam(Session):
    """The blocking form of `AsyncKalam`. Threads can share it, and it can be created before a fork."""

    _inner: AsyncKalam

    def __init__(self, url: str | Sequence[str] | None = None, **options: Unpack[ClientOptions]) -> None:
        if callable(provider := options.get("token")):

            async def provide() -> str:
                token = await asyncio.to_thread(provider)
                return token if isinstance(token, str) else await token

            options["token"] = provide
        super().__init__(AsyncKalam(url, **options))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    close = _blocking(AsyncKalam.close)
    publish = _blocking(AsyncKalam.publish)

    def as_user(self, user: str) -> Session:
        return Session(self._inner.as_user(user))

    def authenticate(self, token: str) -> User:
        return User(_wait(self._inner.authenticate(token)))

    def sign_up(
        self,
        email: str,
        password: str | None = None,
        *,
        data: Mapping[str, Any] | None = None,
        placement: str | None = None,
    ) -> User | None:
        user = _wait(self._inner.sign_up(email, password, data=data, placement=placement))
        return User(user) if user is not None else None

    def worker[Model = Row](
        self, topic: str, *, group: str, model: type[Model] | None = None, **options: Unpack[WorkerOptions]
    ) -> Callable[[Handler[Model]], Handler[Model]]:
        """Returns a decorator that registers a handler, which runs in a pool of `concurrency` threads."""

        def register(handler: Handler[Model]) -> Handler[Model]:
            reject_generator(handler)
            # The coroutine would never run, but its message would be acknowledged.
            if inspect.iscoroutinefunction(handler):
                raise TypeError("an async handler needs AsyncKalam")
            threads = ThreadPoolExecutor(options.get("concurrency", 1), f"kalamdb-{group}")

            def call(run: Callable[[Job[Model]], object], job: Job[Model]) -> None:
                try:
                    reject_deferred(run(job))
                except (SystemExit, KeyboardInterrupt, StopIteration) as error:  # An event loop cannot pass them on.
                    raise RuntimeError(f"the handler raised {error!r}") from error

            @self._inner.worker(topic, group=group, model=model, **options)
            async def handle(job: AsyncJob[Model]) -> None:
                await asyncio.wrap_future(threads.submit(call, handler, Job(job)))

            return handler

        return register

    def run(self, *, grace: float = 30, signals: bool = True) -> None:
        with on_termination(self.stop) if signals else nullcontext():
            _wait(self._inner.run(grace=grace, signals=False))

    def stop(self) -> None:
        background_loop().call_soon_threadsafe(self._inner.stop)
