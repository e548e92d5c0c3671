"""The connection to the database, and the users' daily budgets."""

import os
from datetime import date
from typing import Any

from dotenv import load_dotenv
from kalamdb import AsyncKalam, KalamError
from kalamdb.ai import Sql

load_dotenv()
DAILY_TOKENS = int(os.getenv("DAILY_TOKENS") or 1_000_000)

db = AsyncKalam(user=os.environ["KALAMDB_USER"])  # reads KALAMDB_URL and KALAMDB_PASSWORD


async def find(user: Sql, query: str, *params: int) -> dict[str, Any] | None:
    """Returns the query's first row. Returns None if there is none, or if the account was deleted."""
    try:
        return await user.first(query, *params)
    except KalamError as error:
        if error.sqlstate == "42704":  # undefined_object
            return None
        raise


async def charge(user: Sql, tokens: int) -> date | None:
    """Reserves the cost of a paid call. Returns the day that was charged, or None if the user's budget is too low."""
    day: date | None = await user.value("SELECT app.charge($1, $2)", tokens, DAILY_TOKENS)
    return day
