"""The backend: workers that write replies and index notes, and a route that searches memories."""

from fastapi import FastAPI
from kalamdb import AsyncJob
from kalamdb.fastapi import CurrentUser, lifespan

from database import db
from models import AppSteps
from protocol import run_step
from search import index, recall
from tools import tools

app = FastAPI(lifespan=lifespan(db))  # also runs the workers

db.worker("app.unindexed", group="passages", start="earliest", concurrency=4)(index)


@db.worker(
    "app.work",
    group="replies",
    model=AppSteps,
    start="earliest",
    concurrency=20,
    attempts=1,
    order_by=lambda message: (message.user, message.offset % 2),  # A user occupies at most two of the handlers.
)
async def reply(job: AsyncJob[AppSteps]) -> None:
    await run_step(job, tools)


@app.get("/api/memories")
async def search(q: str, user: CurrentUser) -> list[dict[str, str]]:
    """Searches the caller's memories. Ids are strings, because a JavaScript number cannot hold 64 bits."""
    return [{"id": str(memory.id), "body": memory.body} for memory in await recall(user, q)]
