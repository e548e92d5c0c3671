"""Runs LangGraph's conformance suite on its PostgreSQL checkpointer."""
import asyncio

from common import URL, show
from langgraph.checkpoint.conformance import checkpointer_test, validate
from langgraph.checkpoint.postgres.aio import AsyncPostgresSaver


@checkpointer_test(name="postgres")
async def checkpointer():
    async with AsyncPostgresSaver.from_conn_string(URL) as saver:
        await saver.setup()  # runs again for each capability
        yield saver


report = asyncio.run(validate(checkpointer))
for name, result in sorted(report.results.items()):
    show(name, {"passed": result.tests_passed, "failures": result.failures})
assert report.passed_all_base()
