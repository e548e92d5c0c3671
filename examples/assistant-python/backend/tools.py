"""The assistant's tools. To add one, write a function and add it to `tools`. `Tool` describes the options.

The model receives the function's name, docstring and parameters. A tool has the backend's rights in the user's rows, so
never let it run SQL that the model wrote.
"""

from typing import Annotated

from kalamdb.ai import Context, Tool
from pydantic import Field

import search


async def search_notes(context: Context, query: str) -> object:
    """Searches the user's uploaded notes."""
    return await search.search_notes(context.db, query)


async def add_memory(context: Context, body: str) -> object:
    """Remembers a fact about the user for later conversations."""
    # Ids are strings, because a JavaScript number cannot hold 64 bits.
    return await context.db.sql("INSERT INTO app.memories (body) VALUES ($1) RETURNING id::text", body)


async def delete_memories(context: Context, ids: Annotated[list[str], Field(max_length=20)]) -> object:
    """Forgets the memories that have these ids."""
    return await context.db.sql("DELETE FROM app.memories WHERE id::text = ANY($1) RETURNING id::text", ids)


async def show_memories(context: Context, ids: list[str]) -> object:
    return await context.db.sql("SELECT body FROM app.memories WHERE id::text = ANY($1)", ids)


tools = [
    Tool(search_notes, needs_approval=False, read_only=True),
    Tool(add_memory),
    Tool(delete_memories, preview=show_memories),
]
