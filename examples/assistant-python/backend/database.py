"""The connection to the database, and the users' daily budgets."""

import os
from datetime import date
from typing import Any

from dotenv import load_dotenv
from kalamdb import AsyncKalam, AsyncSession, AsyncTransaction, KalamError

load_dotenv()
DAILY_TOKENS = int(os.getenv("DAILY_TOKENS") or 1_000_000)

BACKEND_USER = "backend"  # Undo finds the changes of tools by this name, so the page must have the same one.
if os.getenv("KALAMDB_USER") != BACKEND_USER:
    raise RuntimeError(
        f'KALAMDB_USER must be "{BACKEND_USER}" for Undo to work, '
        "or change BACKEND_USER in backend/database.py and web/src/parts.ts"
    )

db = AsyncKalam(user=BACKEND_USER)  # reads KALAMDB_URL and KALAMDB_PASSWORD

Sql = AsyncSession | AsyncTransaction  # runs statements as one user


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
