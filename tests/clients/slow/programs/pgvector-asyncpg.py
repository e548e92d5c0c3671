"""Sends and receives vectors with pgvector's codecs for asyncpg."""
import asyncio

import asyncpg
from common import TEXTS, URL, embed, show
from pgvector.asyncpg import register_vector


async def main():
    db = await asyncpg.connect(URL)
    for _ in range(2):
        await db.execute("CREATE EXTENSION IF NOT EXISTS vector")
        await register_vector(db)
        await db.execute("CREATE TABLE IF NOT EXISTS notes (id bigserial PRIMARY KEY, v vector(3))")
        await db.execute("CREATE INDEX IF NOT EXISTS nearest ON notes USING ivfflat (v vector_l2_ops) WITH (lists = 1)")
    await db.executemany("INSERT INTO notes (v) VALUES ($1)", [[embed(text)] for text in TEXTS])
    vector, dims, norm = await db.fetchrow("SELECT v, vector_dims(v), vector_norm(v) FROM notes WHERE id = 1")
    show("read", [vector.tolist(), dims, norm])
    rows = await db.fetch("SELECT id, v <-> $1 FROM notes WHERE id > $2 ORDER BY v <-> $1 LIMIT 2", embed("cats"), 1)
    show("search", [list(row) for row in rows])
    show("deleted", await db.execute("DELETE FROM notes WHERE v <=> $1::vector < 0.3", embed("cats")))
    await db.close()


asyncio.run(main())
