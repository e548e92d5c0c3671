"""Stores two conversations with SQLAlchemySession of the OpenAI Agents SDK."""
import asyncio

from agents.extensions.memory import SQLAlchemySession
from common import ASYNCPG, TEXTS, show


async def main():
    first, second = (SQLAlchemySession.from_url(name, url=ASYNCPG, create_tables=True) for name in "ab")
    await first.add_items([{"role": "user", "content": text} for text in TEXTS])
    await second.add_items([{"role": "user", "content": "hello"}])
    show("pop", await first.pop_item())
    show("latest", await first.get_items(limit=2))
    await first.clear_session()
    show("after clear", [await first.get_items(), await second.get_items()])


asyncio.run(main())
