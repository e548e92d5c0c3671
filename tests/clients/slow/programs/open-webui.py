"""Runs the migrations of Open WebUI twice, and prints the size of the resulting schema."""
import contextlib
import os
import sys
from importlib.resources import files

import sqlalchemy as sa
from alembic import command, config
from common import URL, show

os.environ.update(DATA_DIR=os.getcwd(), WEBUI_SECRET_KEY="test", GLOBAL_LOG_LEVEL="ERROR", FROM_INIT_PY="true")
settings = config.Config()
settings.set_main_option("script_location", str(files("open_webui") / "migrations"))
for _ in range(2):
    with contextlib.redirect_stdout(sys.stderr):
        command.upgrade(settings, "head")

schema = sa.inspect(sa.create_engine(URL))
parts = {
    "columns": schema.get_multi_columns(),
    "indexes": schema.get_multi_indexes(),
    "foreign keys": schema.get_multi_foreign_keys(),
}
for table, key in sorted(schema.get_multi_pk_constraint().items()):
    show(table[1], {"key": key["constrained_columns"], **{name: len(part[table]) for name, part in parts.items()}})
