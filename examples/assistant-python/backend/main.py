"""The backend: workers that reply to questions and index notes, and a route that searches memories."""

import asyncio
import re
from collections.abc import Coroutine
from typing import Any

from fastapi import FastAPI
from kalamdb import AsyncJob, AsyncKalam, AsyncSession, KalamError
from kalamdb.fastapi import CurrentUser, lifespan

from llm import EMBEDDING_MODEL, ModelError, Prompt, complete, embed
from models import AppMemories, AppQuestions

INSTRUCTIONS = "You are a helpful assistant. Reply concisely, in Markdown. Name the notes that you use."
UNANSWERED = """SELECT q.id FROM app.questions q LEFT JOIN app.replies r ON r.question = q.id
                WHERE q.id = $1 AND r.question IS NULL"""
# About 800 characters that end with a paragraph if possible, or else with a word.
PASSAGE = re.compile(r"\S.{0,799}(?:\n\r?\n|\Z)|\S.{0,799}(?=\s)|\S{1,800}", re.DOTALL)

db = AsyncKalam()  # reads KALAMDB_URL, KALAMDB_USER and KALAMDB_PASSWORD
app = FastAPI(lifespan=lifespan(db))  # also runs the workers


@db.worker("app.unanswered", group="replies", model=AppQuestions, start="earliest", concurrency=20, attempts=1)
async def reply(job: AsyncJob[AppQuestions]) -> None:
    user = job.as_user
    if not await find(user, UNANSWERED, job.row.id):
        return
    if job.delivery_count > 3:  # limits the cost of a question that fails repeatedly
        await store(job, "", "The assistant could not reply.")
        return

    prompt = await build_prompt(user, job.row)
    path = f"replies/{job.row.id}"
    error = None

    # After a crash, the question is delivered again, and restart=True discards the text of the first attempt.
    async with user.stream(path, restart=True) as out:

        async def generate() -> None:
            async for piece in complete(prompt):
                await out.write(piece)

        try:
            await race(generate(), wait_for_stop(user, job.row.id))
        except ModelError as failure:
            error = str(failure)
    await store(job, out.text, error)
    await user.delete_stream(path)


async def find(user: AsyncSession, query: str, key: int) -> dict[str, Any] | None:
    """Returns the query's first row. Returns None if there is none, or if the account was deleted."""
    try:
        return await user.first(query, key)
    except KalamError as error:
        if error.sqlstate == "42704":  # undefined_object
            return None
        raise


async def wait_for_stop(user: AsyncSession, question: int) -> None:
    """Returns when the user stops the reply or deletes the conversation."""
    async with user.watch(UNANSWERED, question) as live:
        async for rows in live:
            if not rows:
                return


async def race(*coroutines: Coroutine[None, None, None]) -> None:
    """Waits for the first coroutine to return or raise, and cancels the others."""
    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    try:
        await next(asyncio.as_completed(tasks))
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def store(job: AsyncJob[AppQuestions], body: str, error: str | None) -> None:
    """Commits the reply together with the acknowledgment. Stores nothing if the question was deleted."""
    async with job.once() as tx:
        await tx.execute(
            """INSERT INTO app.replies (question, body, error) SELECT id, $2, $3 FROM app.questions WHERE id = $1
               ON CONFLICT (question) DO UPDATE SET body = excluded.body WHERE replies.stopped""",
            job.row.id,
            body,
            error,
        )


@db.worker("app.unindexed", group="passages", start="earliest", concurrency=4)
async def index(job: AsyncJob[dict[str, Any]]) -> None:
    """Splits a note into passages, and stores them with their embeddings."""
    note = await find(job.as_user, "SELECT id, body FROM app.notes WHERE id = $1", int(job.row["id"]))
    if not note:
        return

    passages = [passage.strip() for passage in PASSAGE.findall(note["body"])]
    vectors = await embed(passages)
    async with job.once() as tx:
        for i, passage in enumerate(passages):
            await tx.execute(
                "INSERT INTO app.passages (note, body, model, embedding) VALUES ($1, $2, $3, $4::vector)",
                note["id"],
                passage,
                EMBEDDING_MODEL if vectors else None,
                vectors[i] if vectors else None,
            )


@app.get("/api/memories")
async def search(q: str, user: CurrentUser) -> list[dict[str, str]]:
    """Searches the caller's memories. Ids are strings, because a JavaScript number cannot hold 64 bits."""
    return [{"id": str(memory.id), "body": memory.body} for memory in await recall(user, q)]


async def recall(user: AsyncSession, text: str) -> list[AppMemories]:
    """Returns the memories that share the most words with the text."""
    return await user.sql(
        "SELECT * FROM app.memories WHERE body @@ question_to_tsquery('english', $1) ORDER BY RANK() DESC LIMIT 20",
        words(text),
        model=AppMemories,
    )


def words(text: str) -> str:
    """Removes punctuation, because quotes and minus signs would be search operators."""
    return " ".join(re.findall(r"[^\W_]+", text))


async def search_notes(user: AsyncSession, text: str) -> list[str]:
    """Returns the passages that match the text. The embedding model is called only if the user has embeddings."""
    has_vectors = await user.first("SELECT id FROM app.passages WHERE model = $1 LIMIT 1", EMBEDDING_MODEL)
    vectors = await embed([text[:800]]) if has_vectors else None
    rows = await user.sql(
        "SELECT * FROM app.search_notes($1, $2, $3::vector)",
        words(text),
        EMBEDDING_MODEL if vectors else None,
        vectors[0] if vectors else None,
    )
    return [f'From the note "{row["name"]}": {row["body"]}' for row in rows]


async def build_prompt(user: AsyncSession, question: AppQuestions) -> Prompt:
    """Combines the matching and the newest memories, the matching passages, the last 20 exchanges, and the question."""
    newest = await user.sql("SELECT * FROM app.memories ORDER BY id DESC LIMIT 5", model=AppMemories)
    facts = {f"The user has noted: {memory.body}" for memory in newest + await recall(user, question.body)}
    passages = await search_notes(user, question.body)
    history = await user.sql(
        """SELECT q.body AS question, r.body AS reply FROM app.questions q JOIN app.replies r ON r.question = q.id
           WHERE q.conversation = $1 AND q.id < $2 AND r.error IS NULL AND r.body <> ''
           ORDER BY q.id DESC LIMIT 20""",
        question.conversation,
        question.id,
    )
    prompt: Prompt = [{"role": "system", "content": "\n".join([INSTRUCTIONS, *sorted(facts), *passages])}]
    for row in reversed(history):
        prompt.append({"role": "user", "content": row["question"]})
        prompt.append({"role": "assistant", "content": row["reply"]})
    prompt.append({"role": "user", "content": question.body})
    return prompt
