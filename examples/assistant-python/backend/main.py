"""The backend: a worker that replies to questions, and a route that searches memories."""

import re

from fastapi import FastAPI
from kalamdb import AsyncJob, AsyncKalam, AsyncSession, KalamError
from kalamdb.fastapi import CurrentUser, lifespan

from llm import ModelError, Prompt, complete
from models import AppMemories, AppQuestions

INSTRUCTIONS = "You are a helpful assistant. Reply concisely, in Markdown."

db = AsyncKalam()  # reads KALAMDB_URL, KALAMDB_USER and KALAMDB_PASSWORD
app = FastAPI(lifespan=lifespan(db))  # also runs the worker


@db.worker("app.unanswered", group="replies", model=AppQuestions, start="earliest", concurrency=20, attempts=1)
async def reply(job: AsyncJob[AppQuestions]) -> None:
    if await is_deleted(job.as_user):
        return
    if job.delivery_count > 3:  # limits the cost of a question that fails repeatedly
        await store(job, "", "The assistant could not reply.")
        return

    user = job.as_user
    prompt = await build_prompt(user, job.row)
    path = f"replies/{job.row.id}"
    error = None

    # After a crash, the question is delivered again, and restart=True discards the text of the first attempt.
    async with user.stream(path, restart=True) as out:
        try:
            async for piece in complete(prompt):
                await out.write(piece)
        except ModelError as failure:
            error = str(failure)
    await store(job, out.text, error)
    await user.delete_stream(path)


async def is_deleted(user: AsyncSession) -> bool:
    """Returns True if the account was deleted after it asked the question."""
    try:
        await user.execute("SELECT 1")
    except KalamError as error:
        if error.sqlstate == "42704":  # undefined_object
            return True
        raise
    return False


async def store(job: AsyncJob[AppQuestions], body: str, error: str | None) -> None:
    """Commits the reply together with the acknowledgment. Stores nothing if the conversation was deleted."""
    insert = "INSERT INTO app.replies (question, body, error) SELECT id, $2, $3 FROM app.questions WHERE id = $1"
    async with job.once() as tx:
        await tx.execute(insert, job.row.id, body, error)


@app.get("/api/memories")
async def search(q: str, user: CurrentUser) -> list[dict[str, str]]:
    """Searches the caller's memories. Ids are strings, because a JavaScript number cannot hold 64 bits."""
    return [{"id": str(memory.id), "body": memory.body} for memory in await recall(user, q)]


async def recall(user: AsyncSession, text: str) -> list[AppMemories]:
    """Returns the memories that share the most words with the text."""
    return await user.sql(
        "SELECT * FROM app.memories WHERE body @@ question_to_tsquery('english', $1) ORDER BY RANK() DESC LIMIT 20",
        " ".join(re.findall(r"[^\W_]+", text)),  # quotes and minus signs would be search operators
        model=AppMemories,
    )


async def build_prompt(user: AsyncSession, question: AppQuestions) -> Prompt:
    """Combines the matching and the newest memories, the last 20 exchanges, and the question."""
    newest = await user.sql("SELECT * FROM app.memories ORDER BY id DESC LIMIT 5", model=AppMemories)
    facts = {f"The user has noted: {memory.body}" for memory in newest + await recall(user, question.body)}
    history = await user.sql(
        """SELECT q.body AS question, r.body AS reply FROM app.questions q JOIN app.replies r ON r.question = q.id
           WHERE q.conversation = $1 AND q.id < $2 AND r.error IS NULL ORDER BY q.id DESC LIMIT 20""",
        question.conversation,
        question.id,
    )
    prompt: Prompt = [{"role": "system", "content": "\n".join([INSTRUCTIONS, *sorted(facts)])}]
    for row in reversed(history):
        prompt.append({"role": "user", "content": row["question"]})
        prompt.append({"role": "assistant", "content": row["reply"]})
    prompt.append({"role": "user", "content": question.body})
    return prompt
