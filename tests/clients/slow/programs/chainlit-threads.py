"""Uses Chainlit's SQLAlchemyDataLayer, whose tables the application must create."""
import asyncio

import psycopg
from chainlit import User
from chainlit.context import init_http_context
from chainlit.data.sql_alchemy import SQLAlchemyDataLayer
from chainlit.types import Feedback, Pagination, ThreadFilter
from common import ASYNCPG, IDS, URL, show

SCHEMA = """
    CREATE TABLE IF NOT EXISTS users (
        id uuid PRIMARY KEY, identifier text NOT NULL UNIQUE, metadata jsonb NOT NULL, "createdAt" text);
    CREATE TABLE IF NOT EXISTS threads (
        id uuid PRIMARY KEY, "createdAt" text, name text, "userId" uuid REFERENCES users ON DELETE CASCADE,
        "userIdentifier" text, tags text[], metadata jsonb);
    CREATE TABLE IF NOT EXISTS steps (
        id uuid PRIMARY KEY, name text NOT NULL, type text NOT NULL, "threadId" uuid NOT NULL REFERENCES threads,
        "parentId" uuid, streaming boolean, "waitForAnswer" boolean, "isError" boolean, metadata jsonb, tags text[],
        input text, output text, "createdAt" text, start text, "end" text, generation jsonb, "showInput" text,
        language text);
    CREATE TABLE IF NOT EXISTS elements (
        id uuid PRIMARY KEY, "threadId" uuid REFERENCES threads, type text, url text, "chainlitKey" text, name text,
        display text, "objectKey" text, size text, page int, language text, "forId" uuid, mime text, props jsonb);
    CREATE TABLE IF NOT EXISTS feedbacks (
        id uuid PRIMARY KEY, "forId" uuid NOT NULL, "threadId" uuid REFERENCES threads, value int, comment text)"""


async def main():
    init_http_context()
    layer = SQLAlchemyDataLayer(ASYNCPG)
    user = await layer.create_user(User("ann"))
    for thread, step, text in [(IDS[0], IDS[2], "cats"), (IDS[1], IDS[3], "dogs")]:
        await layer.update_thread(thread, name=text, user_id=user.id, tags=["pets", text])
        await layer.create_step({"id": step, "threadId": thread, "name": "ann", "type": "run", "output": text})
    await layer.upsert_feedback(Feedback(forId=IDS[3], threadId=IDS[1], value=1))

    async def find(**condition):
        page = await layer.list_threads(Pagination(first=10), ThreadFilter(userId=user.id, **condition))
        return [(thread["name"], thread["tags"], len(thread["steps"])) for thread in page.data]

    show("search", await find(search="cat"))
    show("liked", await find(feedback=1))
    await layer.delete_thread(IDS[1])
    show("after delete", await find())
    await layer.close()


for _ in range(2):
    with psycopg.connect(URL) as db:
        db.execute(SCHEMA)
asyncio.run(main())
