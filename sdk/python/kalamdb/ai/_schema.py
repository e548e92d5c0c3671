"""Checks the database when a worker starts, so that a missing migration fails a release instead of users' replies."""

from .._client import AsyncKalam
from .._errors import KalamError
from ._options import Assistant

_INSUFFICIENT_PRIVILEGE = "42501"

# The objects that the worker and the page use. `schema.ts` of @kalamdb/ai has the same lists.
_TABLES = {
    "prompts": "id, position, conversation, parent, edit_of, parts, image",
    "replies": "id, prompt, conversation, parts, status, step, approved, error",
    "steps": "reply, step",
    "usage": "day, tokens",
}
_FUNCTIONS = {
    "advance": "NULL::bigint, NULL::int, NULL::json, NULL::text, NULL::text",
    "charge": "NULL::bigint, NULL::bigint",
    "stop": "prompt_id => NULL::text",
    "expire": "NULL::text",
    "decide": "reply_id => NULL::bigint, at_step => NULL::int, allow => NULL::boolean",
    "regenerate": "prompt_id => NULL::text, new_id => NULL::text",
}


async def check_database(db: AsyncKalam, assistant: Assistant) -> None:
    """Raises RuntimeError if the worker's account or the schema is wrong."""
    namespace, account = assistant.namespace, assistant.account
    if (name := await db.value("SELECT CURRENT_USER()")) != account:
        raise RuntimeError(
            f'the worker is logged in as "{name}", but Undo finds only the changes of "{account}"; '
            "log in as that user, or pass the same option `account` to the worker and the page"
        )

    # The server binds these statements, but reads no row and calls no function.
    statements = [f"SELECT {columns} FROM {namespace}.{table} WHERE false" for table, columns in _TABLES.items()]
    statements += [f"SELECT {namespace}.{call}({values}) WHERE false" for call, values in _FUNCTIONS.items()]
    for statement in statements:
        try:
            await db.execute(statement)
        except KalamError as error:
            if error.sqlstate == _INSUFFICIENT_PRIVILEGE:
                continue  # The object exists. Only users may call some of the functions.
            if not (error.sqlstate or "").startswith(("42", "3F")):
                raise
            raise RuntimeError(
                f'namespace "{namespace}" does not fit the assistant: {error.message}; '
                "apply the migrations that the reference of kalamdb.ai describes"
            ) from error
