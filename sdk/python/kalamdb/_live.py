"""Live queries. Each has its own WebSocket, and a task that reads it and resumes after a disconnection.

An expired token, a failed server and a moved shard are all handled by reconnecting. The task never waits for the
application, so a slow application skips intermediate results, and no queue grows.
"""

import asyncio
import random
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp
import msgspec

from ._errors import KalamError
from ._http import NETWORK_ERRORS, Login, backoff, log, network_error
from ._rows import Rows
from ._values import Json, Row

_HEARTBEAT_SECONDS = 10
_MAX_MESSAGE_BYTES = 256 << 20
_MAX_INITIAL_FAILURES = 4
_AUTH_CODES = ("INVALID_CREDENTIALS", "TOKEN_EXPIRED", "AUTH_REQUIRED")


class AsyncWatch[Model = Row]:
    """Yields the complete result of a query: first the current one, and then the latest one after each change."""

    def __init__(self, login: Login, query: Json, model: type[Model] | None) -> None:
        self._login = login
        self._query = query
        self._rows = Rows(model)
        self._user: str | None = None
        self._prefix = ""
        self._failures = 0
        self._has_loaded = False
        self._ready = asyncio.Event()  # set if there is a new, consistent result, or if the task has ended
        self._task = asyncio.create_task(self._follow())
        self._task.add_done_callback(lambda _: self._ready.set())

    def __aiter__(self) -> AsyncWatch[Model]:
        return self

    async def __anext__(self) -> list[Model]:
        await self._wait()
        self._ready.clear()
        return self._rows.result()

    async def _wait(self) -> None:
        while not self._ready.is_set():  # The task can clear the event again before this coroutine runs.
            await self._ready.wait()
        if self._task.cancelled():
            raise StopAsyncIteration
        if self._task.done():
            self._task.result()

    async def _token(self, rejected: str | None) -> str:
        """Returns a token. After the first result, a failure of the application's token function is retryable."""
        try:
            return await self._login.token(rejected)
        except Exception as error:
            if isinstance(error, KalamError) or not self._has_loaded:
                raise
            log.warning("the token function of a live query failed, retrying: %r", error)
            raise KalamError("AUTH_PROVIDER", "the token function failed", retryable=True) from error

    async def _follow(self) -> None:
        servers = self._login.servers
        token = rejected = None
        while True:
            url = servers.urls[0]
            try:
                token = await self._token(rejected)
                url = servers.urls[0]
                await self._listen(url, token)
            except KalamError as error:
                self._failures += 1
                if error.code in _AUTH_CODES and token != rejected:
                    rejected = token
                elif not error.retryable:
                    raise
                if not self._has_loaded and self._failures >= _MAX_INITIAL_FAILURES + len(servers.urls):
                    raise
                if error.unavailable:
                    servers.leave(url)
                log.info("live query reconnects: %s", error)
            await asyncio.sleep(backoff(self._failures // len(servers.urls)))

    async def _listen(self, url: str, token: str) -> None:
        """Reads one connection, and raises the KalamError that ends it."""
        servers = self._login.servers
        try:
            async with servers.pool().ws_connect(
                servers.locate(url, f"{self._prefix}/v1/ws"),
                heartbeat=_HEARTBEAT_SECONDS,
                max_msg_size=_MAX_MESSAGE_BYTES,
            ) as socket:
                moves = len(servers.urls) > 1
                await socket.send_json({"type": "authenticate", "method": "jwt", "token": token, "moves": moves})
                async for frame in socket:
                    if frame.type is not aiohttp.WSMsgType.TEXT:
                        break
                    message = msgspec.json.decode(frame.data)
                    if message["type"] == "auth_success":
                        await socket.send_str(self._subscription(message))
                    elif message["type"] == "moving":
                        await asyncio.sleep(random.uniform(0, message["within_ms"] / 2000))
                        break
                    else:
                        self._receive(message)
        except NETWORK_ERRORS as cause:
            raise network_error(url, cause) from cause
        raise network_error(url, "the connection was closed")

    def _subscription(self, success: Json) -> str:
        """Returns the message that starts or resumes the query on a newly authenticated connection."""
        self._login.servers.query = success.get("cluster", {}).get("query", "").strip("?&")
        if success["user"] != self._user:
            self._user = success["user"]
            self._rows.position = None
        options: Json = {} if self._rows.position is None else {"from": str(self._rows.position)}
        # A delta needs the previous version of any row, which options in the SQL text can omit.
        options["deltas"] = not re.search(r"(?i)\boptions\s*\(", self._query["sql"])
        subscription = {"id": "rows", **self._query, "options": options}
        return msgspec.json.encode({"type": "subscribe", "subscription": subscription}).decode()

    def _receive(self, message: Json) -> None:
        if message["type"] == "auth_error" and message.get("retryable"):
            raise KalamError("NETWORK", message["message"], retryable=True)
        if message["type"] == "auth_error":
            raise KalamError("INVALID_CREDENTIALS", message["message"], status=401)
        if message["type"] == "error":
            retryable = message.get("retryable", message["code"] == "WRONG_GROUP")
            if "group" in message:
                self._prefix = f"/g/{message['group']}"
            sqlstate, hint = message.get("sqlstate"), message.get("hint")
            raise KalamError(message["code"], message["message"], sqlstate, hint, retryable=retryable)
        if message["type"] in ("subscription_ack", "initial_data_batch", "change"):
            if self._rows.apply(message):
                self._failures = 0
                self._has_loaded = True
                self._ready.set()
            else:
                self._ready.clear()


@asynccontextmanager
async def open_watch[Model = Row](
    login: Login, query: Json, model: type[Model] | None
) -> AsyncIterator[AsyncWatch[Model]]:
    watch = AsyncWatch(login, query, model)
    try:
        await watch._wait()
        yield watch
    finally:
        watch._task.cancel()
        await asyncio.gather(watch._task, return_exceptions=True)
