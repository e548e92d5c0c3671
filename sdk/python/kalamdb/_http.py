"""HTTP requests: connection pools, failover between servers, retries and access tokens.

A server that loses power closes no connection. While a request waits, the client therefore probes its URL, and ends the
request if the probes get no response either. Behind a load balancer, the probes reach other servers. There, a request
that is safe to repeat is hedged: the client also sends copies of it, and the first success wins.
"""

import asyncio
import errno
import inspect
import io
import logging
import os
import random
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from ssl import SSLContext
from weakref import WeakSet

import aiohttp
import msgspec
from yarl import URL

from ._connection import CONNECT_SECONDS, ConnectError, Connection, Pool, Response
from ._errors import KalamError, from_response
from ._loop import enter_loop, sleep, started_background_loop
from ._tracing import current_traceparent
from ._values import Json, mapping_to_dict

TokenProvider = Callable[[], str | Awaitable[str]]
NETWORK_ERRORS = (aiohttp.ClientError, TimeoutError, ConnectionError)
log = logging.getLogger("kalamdb")

_UNSENT_ERRORS = (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError, ConnectError)
_RETRIES = 3
_STREAM_BYTES = 1 << 20  # aiohttp warns that sending more at once blocks the event loop.
_MAX_WAIT_SECONDS = 30
OUTAGE_SECONDS = 600
_TICK_SECONDS = 2.0
_PROMPT_SECONDS = 0.1  # A response that arrives within this time needs no task that supervises the request.
_SILENT_TICKS = 4  # Ticks are counted, because a clock would also advance while the event loop is blocked.
_COPY_TICKS = (4, 8, 16)
_SMALL_BYTES = 16_384  # The socket's buffer holds such a body, so an early error response cannot interrupt it.
_STANDALONE = b'"is_cluster_mode":false'
_SUCCESS_FIELDS = {
    "/v1/api/sql": b'"results"',
    "/v1/api/auth/metadata": b'"data"',
    "/v1/api/topics/publish": b'"offset"',
    "/v1/api/topics/consume": b'"messages"',
    "/v1/api/topics/ack": b'"acknowledged_offset"',
    "/v1/api/topics/nack": b'"success"',
    "/v1/api/topics/renew": b'"lost"',
}
_BYTES_PER_TICK = 32_000  # The slowest upload that is not copied.

_all_pools: WeakSet[aiohttp.ClientSession] = WeakSet()


def _leak_pools() -> None:
    """Prevents a forked child from finalizing its parent's connections, even when the interpreter exits.

    Closing them would remove them from the epoll instance that both processes share, and end their TLS sessions.
    """
    if pools := list(_all_pools):
        import ctypes

        ctypes.pythonapi.Py_IncRef(ctypes.py_object(pools))


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_leak_pools)


def backoff(failures: int) -> float:
    """Returns the seconds to wait after a number of consecutive failures, with jitter. The maximum is 5."""
    return min(5, 0.125 * 2.0 ** min(failures, 6)) * random.uniform(0.5, 1)


def network_error(url: str, cause: object) -> KalamError:
    return KalamError("NETWORK", f"cannot reach {url}: {str(cause) or 'timed out'}", retryable=True)


def read_retry_delay(error: KalamError) -> float | None:
    """Returns the seconds to wait before a failed statement is sent again as a read, or None if that is futile."""
    delay = error.retry_after or 0
    was_retried = isinstance(error.__cause__, _UNSENT_ERRORS)
    return delay if error.retryable and not was_retried and delay <= _MAX_WAIT_SECONDS else None


async def through_outage[T](request: Callable[[], Awaitable[T]]) -> T:
    """Repeats an idempotent request for up to ten minutes while the server is unavailable, as during a restart."""
    clock = asyncio.get_running_loop().time
    deadline = clock() + OUTAGE_SECONDS
    while True:
        try:
            return await request()
        except KalamError as error:
            if not error.unavailable or clock() > deadline:
                raise
        await asyncio.sleep(backoff(3))


@dataclass(slots=True)
class Request:
    method: str
    path: str
    """The percent-encoded path and query."""
    body: bytes | Callable[[], aiohttp.FormData] | None = None
    """A form is created for each attempt, because sending consumes it."""
    headers: dict[str, str] = field(default_factory=dict)
    repeatable: bool = False
    """True if the request may be sent again even though it may already have run."""
    waits: float = 0
    """The seconds for which the server may delay its response on purpose."""
    safe_body: Json | None = None
    """A body with which the request may be sent again, although it is not repeatable."""
    created_at: float = field(default_factory=time.monotonic)
    """The time before the first attempt."""

    def key_age(self) -> int:
        """Returns the whole seconds since the idempotency key may first have been sent, or 0 without a key."""
        return int(time.monotonic() - self.created_at) if "Idempotency-Key" in self.headers else 0

    def is_small_statement(self) -> bool:
        """Returns True if the request uses a `Connection` instead of aiohttp."""
        return isinstance(self.body, bytes) and len(self.body) <= _SMALL_BYTES and self.path.endswith("/v1/api/sql")

    def copy(self) -> Request | None:
        """Returns a request that may run at the same time as this one, if there is any."""
        if self.safe_body is not None:
            return replace(self, body=msgspec.json.encode(self.safe_body))
        return self if self.repeatable and not callable(self.body) else None


@dataclass(slots=True)
class _Liveness:
    """What the responses and probes have shown about one URL."""

    responses: int = 0
    probed_at: float = -_TICK_SECONDS
    uploads: int = 0
    """The number of large requests in progress, which can delay the probes on a slow link."""
    is_standalone: bool | None = None


@dataclass(slots=True)
class _Started:
    """A request that has been sent, and whose response is incomplete."""

    connection: Connection
    key_age: int


def _check(request: Request, response: Response, key_age: int) -> Response:
    """Returns a successful response, and raises the KalamError of any other."""
    # A gateway's maintenance page can be JSON with the status 200.
    name = _SUCCESS_FIELDS.get(request.path[request.path.find("/v1/") :], b"")
    if response.status < 300 and name in response.body:
        return response
    error = from_response(response.status, response.headers, response.body)
    if key_age and error.status == 400 and error.sqlstate == "25006":
        # The server has made the retry read-only, because a restore may have lost its key.
        message = f"the write may have been applied, and cannot be repeated: {error.message}"
        raise KalamError("OUTCOME_UNKNOWN", message, status=409, hint=error.hint)
    raise error


def json_request(path: str, body: Json, *, repeatable: bool = False, key: str | None = None) -> Request:
    """Builds a POST request. An idempotency key makes it repeatable."""
    headers = {"Content-Type": "application/json"}
    if key:
        headers["Idempotency-Key"] = key
    content = msgspec.json.encode(body, enc_hook=mapping_to_dict)
    return Request("POST", path, content, headers, repeatable or bool(key))


class Servers:
    """The addresses of one database. One is used until it fails. Clients of different users share this object."""

    def __init__(self, urls: Sequence[str], timeout: float, ssl: SSLContext | None, repeat_writes: bool) -> None:
        if not urls or not all(url.startswith(("http://", "https://")) for url in urls):
            raise ValueError("each URL must start with http:// or https://")
        first, *others = dict.fromkeys(url.rstrip("/") for url in urls)
        random.shuffle(others)  # The clients of a failed server spread over the remaining ones.
        self.urls = [first, *others]
        self.repeat_writes = repeat_writes
        # After a cluster recovery, this query string makes servers with older data reject a request.
        self.query = ""
        self._timeout = timeout
        self._ssl = ssl
        self._liveness = {url: _Liveness() for url in self.urls}
        self._pools: dict[asyncio.AbstractEventLoop, aiohttp.ClientSession] = {}
        self._connections = {url: Pool(url, ssl) for url in self.urls}

    def pool(self) -> aiohttp.ClientSession:
        """Returns the connection pool of the running event loop."""
        loop = asyncio.get_running_loop()
        if loop not in self._pools:
            for other in list(self._pools):  # Another thread may add its pool at the same time.
                if other.is_closed():
                    self._pools.pop(other, None)
            self._pools[loop] = aiohttp.ClientSession(
                # With a limit, waiting readers would block other requests.
                connector=aiohttp.TCPConnector(limit=0, ssl=self._ssl or True),
                # A stored login cookie would authenticate the requests of other users.
                cookie_jar=aiohttp.DummyCookieJar(),
                timeout=aiohttp.ClientTimeout(total=15, sock_connect=CONNECT_SECONDS),  # for WebSocket handshakes
            )
            _all_pools.add(self._pools[loop])
        return self._pools[loop]

    async def close(self) -> None:
        """Closes the pool of the running event loop, and the one that blocking calls have used."""
        for connections in self._connections.values():
            connections.close()
        if pool := self._pools.pop(asyncio.get_running_loop(), None):
            await pool.close()
        if (loop := started_background_loop()) and (pool := self._pools.pop(loop, None)):
            await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(pool.close(), loop))

    def leave(self, url: str) -> None:
        """Switches to the next server, unless another request has already left `url`."""
        if self.urls[0] == url:
            self.urls = [*self.urls[1:], url]

    def _target(self, path: str, key_age: int = 0) -> str:
        """Returns a path with the query string of a request."""
        path = f"{path}?key_age_s={key_age}" if key_age else path
        return path + (self.query and ("&" if "?" in path else "?") + self.query)

    def locate(self, url: str, path: str, key_age: int = 0) -> URL:
        return URL(url + self._target(path, key_age), encoded=True)

    async def send(self, request: Request) -> Response:
        """Returns a successful response. Retries only if the request is repeatable or was never sent."""
        if traceparent := current_traceparent():
            request.headers["traceparent"] = traceparent
        failures = 0
        while True:
            url = self.urls[0]
            try:
                return await self._send_to(url, request)
            except KalamError as error:
                failures += 1
                if error.unavailable:
                    self.leave(url)
                has_next = error.unavailable and failures < len(self.urls)
                delay = 0 if has_next else error.retry_after or backoff(failures)
                is_safe = request.repeatable or isinstance(error.__cause__, _UNSENT_ERRORS)
                is_last = failures >= _RETRIES + len(self.urls) or delay > _MAX_WAIT_SECONDS
                # After a serialization failure, the whole transaction must restart.
                if not error.retryable or not is_safe or is_last or error.sqlstate == "40001":
                    raise
                if error.status == 401:  # The caller decides whether to retry with another token.
                    raise
            await sleep(delay)

    async def _send_to(self, url: str, request: Request) -> Response:
        """Makes one attempt, which ends with a response, at its timeout, or when the server is silent."""
        connections = self._connections[url]
        if not (request.is_small_statement() and (connection := connections.take())):
            await enter_loop()
            return await self._supervise(url, request, None)

        key_age = request.key_age()
        loop, seconds = asyncio._get_running_loop(), min(_PROMPT_SECONDS, self._timeout or _PROMPT_SECONDS)
        try:
            connection.start(self._format(url, request, key_age))
            response = await connection.poll(loop, seconds) if loop else connection.poll_blocking(seconds)
            if not response:
                await enter_loop()
                return await self._supervise(url, request, _Started(connection, key_age))
        except OSError as cause:
            raise network_error(url, cause) from cause
        finally:
            connections.release(connection)
        self._liveness[url].responses += 1
        return _check(request, response, key_age)

    def _format(self, url: str, request: Request, key_age: int) -> bytes:
        assert isinstance(request.body, bytes)
        return self._connections[url].format(self._target(request.path, key_age), request.headers, request.body)

    async def _supervise(self, url: str, request: Request, started: _Started | None) -> Response:
        """Sends a request unless it is `started`, and probes the server and sends copies while it waits."""
        liveness = self._liveness[url]
        size = len(request.body) if isinstance(request.body, bytes) else 0
        is_large = callable(request.body) or size > 2 * _BYTES_PER_TICK
        tick = -int(request.waits / _TICK_SECONDS) - size // _BYTES_PER_TICK
        has_headers = asyncio.Event()
        original = asyncio.create_task(self._exchange(url, request, has_headers, started))
        sent, probes = {original}, []
        responses, missed = liveness.responses, 0
        liveness.uploads += is_large
        try:
            while True:
                tick += 1
                done, _ = await asyncio.wait(sent, timeout=_TICK_SECONDS, return_when=asyncio.FIRST_COMPLETED)
                for task in done:
                    sent.remove(task)
                    try:
                        return task.result()
                    except KalamError as error:
                        # After the original has failed, a copy of a write can still commit.
                        is_read = (request.safe_body or {}).get("read_only")
                        if original not in sent and (not sent or is_read or error.retryable):
                            raise

                responses, missed = liveness.responses, (missed + 1) * (responses == liveness.responses)
                if missed >= _SILENT_TICKS * (2 if liveness.uploads else 1):
                    raise network_error(url, "the server is not responding")
                needs_probe = missed or liveness.is_standalone is None
                if needs_probe and time.monotonic() - liveness.probed_at > 0.9 * _TICK_SECONDS:
                    liveness.probed_at = time.monotonic()
                    probes.append(asyncio.create_task(self._probe(url)))
                may_be_balanced = len(self.urls) == 1 and not liveness.is_standalone
                if tick in _COPY_TICKS and may_be_balanced and not has_headers.is_set() and (copy := request.copy()):
                    sent.add(asyncio.create_task(self._exchange(url, copy, asyncio.Event())))
        finally:
            liveness.uploads -= is_large
            if unfinished := [*sent, *probes]:
                for other in unfinished:
                    other.cancel()
                await asyncio.gather(*unfinished, return_exceptions=True)

    async def _probe(self, url: str) -> None:
        """Records whether the URL responds. A refused connection is a response too, because the server may drain."""
        liveness = self._liveness[url]
        try:
            async with self.pool().get(
                f"{url}/v1/api/cluster/health", allow_redirects=False, timeout=aiohttp.ClientTimeout(total=15)
            ) as received:
                liveness.responses += 1
                liveness.is_standalone = _STANDALONE in await received.read()
        except NETWORK_ERRORS as error:
            liveness.responses += getattr(error, "errno", None) == errno.ECONNREFUSED

    async def _exchange(
        self, url: str, request: Request, has_headers: asyncio.Event, started: _Started | None = None
    ) -> Response:
        key_age = started.key_age if started else request.key_age()

        def on_headers() -> None:
            self._liveness[url].responses += not has_headers.is_set()
            has_headers.set()

        if request.is_small_statement():
            seconds = self._timeout - (_PROMPT_SECONDS if started else 0)
            exchange = self._exchange_small(url, request, key_age, on_headers, started)
            try:
                response = await asyncio.wait_for(exchange, seconds if self._timeout > 0 else None)
            except OSError as cause:
                raise network_error(url, cause) from cause
            return _check(request, response, key_age)

        body = request.body() if callable(request.body) else request.body
        try:
            async with self.pool().request(
                request.method,
                self.locate(url, request.path, key_age),
                data=io.BytesIO(body) if isinstance(body, bytes) and len(body) > _STREAM_BYTES else body,
                headers=request.headers,
                allow_redirects=False,
                timeout=aiohttp.ClientTimeout(total=self._timeout + request.waits, sock_connect=CONNECT_SECONDS),
            ) as received:
                on_headers()
                response = Response(received.status, received.headers, await received.read())
        except NETWORK_ERRORS as cause:
            raise network_error(url, cause) from cause
        return _check(request, response, key_age)

    async def _exchange_small(
        self, url: str, request: Request, key_age: int, on_headers: Callable[[], None], started: _Started | None
    ) -> Response:
        if started:
            return await started.connection.finish(on_headers)
        connections = self._connections[url]
        connection = connections.take() or await connections.connect()
        try:
            connection.start(self._format(url, request, key_age))
            return await connection.finish(on_headers)
        finally:
            connections.release(connection)


class Login:
    """Sends requests with one account's token, and replaces the token when the server rejects it."""

    def __init__(self, servers: Servers, provider: TokenProvider) -> None:
        self.servers = servers
        self._provider = provider
        self._token: str | None = None
        self._renewal: asyncio.Task[str] | None = None

    async def token(self, rejected: str | None = None) -> str:
        """Returns the current token, or obtains one if it is `rejected`. Concurrent callers share one renewal."""
        if self._token is not None and self._token != rejected:
            return self._token
        await enter_loop()
        renewal = self._renewal  # The event loop of another thread can replace it.
        if renewal is None or renewal.done() or renewal.get_loop() is not asyncio.get_running_loop():
            renewal = self._renewal = asyncio.create_task(self._renew())
        return await asyncio.shield(renewal)

    async def _renew(self) -> str:
        token = self._provider()
        self._token = await token if inspect.isawaitable(token) else token
        return self._token

    async def send(self, request: Request) -> Response:
        token = await self.token()
        request.headers["Authorization"] = f"Bearer {token}"
        try:
            return await self.servers.send(request)
        except KalamError as error:
            if error.status != 401 or (renewed := await self.token(token)) == token:
                raise
        request.headers["Authorization"] = f"Bearer {renewed}"
        return await self.servers.send(request)

    async def fetch_json(self, request: Request) -> Json:
        """Returns the parsed response. A committed write whose response is lost succeeds without rows."""
        try:
            response = (await self.send(request)).json()
        except KalamError as error:
            if not error.committed:
                raise
            return {"results": [{"row_count": 0, "message": error.message}], "lost": True}
        if response.get("lost"):  # the row has only its key
            message = "the write has committed, but its response was too large to store"
            return {**response, "results": [{"row_count": 1, "message": message}]}
        return response

    async def post(self, path: str, body: Json, *, repeatable: bool = False, key: str | None = None) -> Json:
        return await self.fetch_json(json_request(path, body, repeatable=repeatable, key=key))
