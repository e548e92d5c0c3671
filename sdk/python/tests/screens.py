"""Holds the watches of sdk/test/screens.test.ts. Reads requests from standard input, one line of JSON each."""

import asyncio
import json
import sys
from contextlib import AsyncExitStack

from kalamdb import AsyncKalam, AsyncWatch, Row


async def main(url: str, token: str) -> None:
    shown: dict[str, list[Row]] = {}

    async def follow(sql: str, watch: AsyncWatch[Row]) -> None:
        async for rows in watch:
            shown[sql] = rows

    async with AsyncKalam(url, token=token) as db, asyncio.TaskGroup() as tasks, AsyncExitStack() as watches:
        while line := await asyncio.to_thread(sys.stdin.readline):
            request, response = json.loads(line), {}
            if "open" in request:
                await watches.aclose()
                for sql in request["open"]:
                    watch = await watches.enter_async_context(db.watch(sql))
                    shown[sql] = await anext(watch)
                    tasks.create_task(follow(sql, watch))
            else:
                results = {"selected": await db.sql(request["read"]), "shown": shown[request["read"]]}
                response = {name: [list(row.items()) for row in rows] for name, rows in results.items()}
            print(json.dumps(response, default=str), flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
