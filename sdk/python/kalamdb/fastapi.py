"""FastAPI integration: a lifespan that runs the client, and a dependency that authenticates the caller."""

import asyncio
import signal
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Annotated

from fastapi import Depends, FastAPI, HTTPException, Request
from fastapi.security import HTTPAuthorizationCredentials, HTTPBearer

from . import AsyncKalam, AsyncUser, KalamError, trace
from ._http import log

__all__ = ["CurrentUser", "current_user", "lifespan"]


def lifespan(db: AsyncKalam) -> Callable[[FastAPI], AbstractAsyncContextManager[None]]:
    """Returns a lifespan that sets `app.state.kalam`, runs the client's workers, and closes the client at the end.

    If the workers cannot start, the process receives SIGTERM, so that it does not appear healthy without them.
    """

    async def run_workers() -> None:
        try:
            await db.run(signals=False)
        except Exception:
            log.exception("the workers have stopped, so the application shuts down")
            signal.raise_signal(signal.SIGTERM)

    @asynccontextmanager
    async def run(app: FastAPI) -> AsyncIterator[None]:
        app.state.kalam = db
        async with db:
            workers = asyncio.create_task(run_workers()) if db._workers else None
            try:
                yield
            finally:
                if workers and not workers.done():
                    db.stop()
                    await workers

    return run


async def current_user(
    request: Request, bearer: Annotated[HTTPAuthorizationCredentials | None, Depends(HTTPBearer(auto_error=False))]
) -> AsyncIterator[AsyncUser]:
    """Verifies the bearer token. Responds with 401 if it is missing or invalid, and with 503 during an outage."""
    db = getattr(request.app.state, "kalam", None)
    if not isinstance(db, AsyncKalam):
        raise RuntimeError("app.state.kalam is not an AsyncKalam; create the app with FastAPI(lifespan=lifespan(db))")
    unauthorized = HTTPException(401, "Not authenticated", {"WWW-Authenticate": "Bearer"})
    if bearer is None:
        raise unauthorized
    with trace(request.headers.get("traceparent")):
        try:
            user = await db.authenticate(bearer.credentials)
        except KalamError as error:
            if error.status in (401, 403) and error.code != "HTTP_ERROR":  # A proxy's page proves nothing.
                raise unauthorized from error
            log.warning("cannot verify a token: %s", error)
            raise HTTPException(503, "The database is unavailable") from error
        yield user


CurrentUser = Annotated[AsyncUser, Depends(current_user)]
"""The type of a route parameter that receives the authenticated caller."""
