"""The asynchronous client: configuration, the sessions of other users, and the registered workers."""

import asyncio
import os
import signal
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from ssl import SSLContext
from typing import Any, Self, TypedDict, Unpack

from ._errors import KalamError
from ._http import Login, Request, Servers, TokenProvider, json_request
from ._session import AsyncSession
from ._sql import check_user
from ._values import Json, Row, to_json
from ._worker import Handler, Worker, WorkerOptions, reject_generator


class ClientOptions(TypedDict, total=False):
    user: str
    """A user id or an email address. The default is $KALAMDB_USER."""
    password: str
    """The default is $KALAMDB_PASSWORD."""
    token: str | TokenProvider
    """An access token, or a function that is called whenever one is needed. The default is $KALAMDB_TOKEN."""
    timeout: float
    """The seconds that one attempt at a request may take. The default is 60."""
    ssl: SSLContext
    """Replaces the system's trusted certificates."""
    repeat_writes: bool
    """Adds an idempotency key to each write, so that it can be retried. The default is True with several URLs."""


def _token_provider(servers: Servers, options: ClientOptions) -> TokenProvider:
    token = options.get("token")
    if "token" not in options and "user" not in options:
        token = os.environ.get("KALAMDB_TOKEN")
    # An empty argument must not fall back to the more privileged account of the environment.
    if token or "token" in options:
        return token if callable(token) else lambda: token or ""
    user = options.get("user", os.environ.get("KALAMDB_USER"))
    password = options.get("password", os.environ.get("KALAMDB_PASSWORD"))

    async def log_in() -> str:
        if not user or password is None:
            hint = "Pass user and password, or token, or set KALAMDB_USER and KALAMDB_PASSWORD."
            raise KalamError("NOT_LOGGED_IN", "the client has no credentials", hint=hint)
        request = json_request("/v1/api/auth/login", {"user": user, "password": password}, repeatable=True)
        return str((await servers.send(request)).json()["access_token"])

    return log_in


@contextmanager
def on_termination(callback: Callable[[], object]) -> Iterator[None]:
    """Calls `callback` on the first SIGTERM or SIGINT. A second signal has its usual effect."""
    previous: dict[int, Any] = {}

    def restore() -> None:
        while previous:
            signal.signal(*previous.popitem())

    def handle(*_: object) -> None:
        restore()
        callback()

    if threading.current_thread() is threading.main_thread():
        previous.update({number: signal.signal(number, handle) for number in (signal.SIGTERM, signal.SIGINT)})
    try:
        yield
    finally:
        restore()


class AsyncUser(AsyncSession):
    """A user whose token the server has verified. Requests use that token, so they have only the user's rights."""

    def __init__(self, login: Login, account: Json) -> None:
        super().__init__(login)
        self.id: str = account["id"]
        self.role: str = account["role"]
        self.email: str | None = account["email"]

    async def update_user(self, *, data: Mapping[str, Any]) -> Json:
        """Merges `data` into the user's metadata in auth.users, and returns all of it. None removes a key."""
        metadata: Json = (await self._login.post("/v1/api/auth/metadata", {"data": data}))["data"]
        return metadata


class AsyncKalam(AsyncSession):
    """A client for asyncio. It connects on first use, and any number of tasks of one event loop can share it.

    `url` is one address or several addresses of the same database, as a list or separated by commas. The default is
    $KALAMDB_URL, or else http://127.0.0.1:8080.
    """

    def __init__(self, url: str | Sequence[str] | None = None, **options: Unpack[ClientOptions]) -> None:
        if unknown := options.keys() - ClientOptions.__annotations__.keys():
            raise TypeError(f"unknown client options: {', '.join(sorted(unknown))}")
        if url is None:
            url = os.environ.get("KALAMDB_URL", "http://127.0.0.1:8080")
        urls = [part.strip() for part in url.split(",")] if isinstance(url, str) else url
        repeat_writes = options.get("repeat_writes", len(urls) > 1)
        servers = Servers(urls, options.get("timeout", 60), options.get("ssl"), repeat_writes)
        super().__init__(Login(servers, _token_provider(servers, options)))
        self._workers: list[Callable[[], Worker[Any]]] = []
        self._stop = asyncio.Event()
        self._is_running = False

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connections. A later request opens new ones."""
        await self._login.servers.close()

    def as_user(self, user: str) -> AsyncSession:
        """Returns a session that acts on behalf of `user`. It needs the role service, dba or system."""
        return AsyncSession(self._login, check_user(user))

    async def authenticate(self, token: str) -> AsyncUser:
        """Verifies a user's access token with the server. Raises KalamError with status 401 if it is invalid.

        If the error's code is HTTP_ERROR, a proxy has responded instead of the server, and the token may be valid.
        """
        if not (token.isascii() and token.isprintable()):
            raise KalamError("UNAUTHORIZED", "the token is malformed", status=401)
        login = Login(self._login.servers, lambda: token)
        response = await login.send(Request("GET", "/v1/api/auth/me", repeatable=True))
        return AsyncUser(login, response.json()["user"])

    async def sign_up(
        self,
        email: str,
        password: str | None = None,
        *,
        data: Mapping[str, Any] | None = None,
        placement: str | None = None,
    ) -> AsyncUser | None:
        """Creates an account, and returns its user, or None if the address must be confirmed first.

        `data` becomes raw_user_meta_data in the table auth.users, which must exist. The client needs no credentials.
        `placement` selects the groups that store the account's rows, such as those of one region.
        """
        body = {"email": email, "password": password, "data": data, "placement": placement}
        request = json_request("/v1/api/auth/signup", body)
        session = (await self._login.servers.send(request)).json()["session"]
        if session is None:
            return None
        return AsyncUser(Login(self._login.servers, lambda: session["access_token"]), session["user"])

    async def publish(self, topic: str, value: object, *, key: str | None = None) -> None:
        """Publishes a value as JSON. Messages with the same key are delivered in order."""
        body = {"topic_id": topic, "value": to_json(value)}
        await self._login.post("/v1/api/topics/publish", body if key is None else {**body, "key": key})

    def worker[Model = Row](
        self, topic: str, *, group: str, model: type[Model] | None = None, **options: Unpack[WorkerOptions]
    ) -> Callable[[Handler[Model]], Handler[Model]]:
        """Returns a decorator that registers a handler for the messages of a topic. `run` starts it."""

        def register(handler: Handler[Model]) -> Handler[Model]:
            reject_generator(handler)
            self._register(lambda: Worker(self._login, topic, group, model, handler, options))
            return handler

        return register

    def _register(self, create: Callable[[], Worker[Any]]) -> None:
        if self._is_running:
            raise RuntimeError("workers must be registered before run()")
        self._workers.append(create)

    async def run(self, *, grace: float = 30, signals: bool = True) -> None:
        """Runs the registered workers until `stop`, or with `signals` also until SIGTERM or SIGINT.

        Running handlers then have `grace` seconds to finish before they are canceled. All other messages are released.
        Raises KalamError if the server permanently rejects a worker's first request.
        """
        if self._is_running or not self._workers:
            raise RuntimeError("the workers are already running" if self._is_running else "no worker is registered")
        workers = [create() for create in self._workers]
        loop = asyncio.get_running_loop()
        self._is_running = True
        try:
            with on_termination(lambda: loop.call_soon_threadsafe(self.stop)) if signals else nullcontext():
                results = await asyncio.gather(*(one.run(self._stop, grace) for one in workers), return_exceptions=True)
        finally:
            self._is_running = False
            self._stop = asyncio.Event()
        for result in results:
            if result is not None:
                raise result

    def stop(self) -> None:
        """Makes the current or next `run` return after a graceful shutdown. A handler may call it."""
        self._stop.set()
