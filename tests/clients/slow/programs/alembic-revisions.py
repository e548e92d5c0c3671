"""Generates two Alembic revisions, applies them, compares the schema with the model, and reverts them."""
import contextlib
import sys
from pathlib import Path

import sqlalchemy as sa
from alembic import command, config
from common import PSYCOPG2, show
from sqlalchemy.dialects.postgresql import JSONB

settings = config.Config("alembic.ini", stdout=sys.stderr)
engine = sa.create_engine(PSYCOPG2)


def migrate(revision, *columns):
    model = settings.attributes["model"] = sa.MetaData()
    sa.Table("authors", model, sa.Column("id", sa.Integer, primary_key=True), sa.Column("name", sa.Text, unique=True))
    sa.Table("posts", model, sa.Column("id", sa.Integer, primary_key=True), *columns)
    with contextlib.redirect_stdout(sys.stderr):
        command.revision(settings, autogenerate=True, rev_id=revision)
        for _ in range(2):
            command.upgrade(settings, "head")
        command.check(settings)


def run(sql):
    with engine.begin() as connection:
        show(sql, [row._asdict() for row in connection.execute(sa.text(sql))])


with contextlib.redirect_stdout(sys.stderr):
    command.init(config.Config("alembic.ini"), "migrations")
settings.set_main_option("sqlalchemy.url", PSYCOPG2)
env = Path("migrations/env.py")
env.write_text(env.read_text().replace("target_metadata = None", "target_metadata = config.attributes['model']"))

migrate("first", sa.Column("title", sa.String(20), index=True), sa.Column("draft", sa.Boolean))
run("INSERT INTO posts (title) VALUES ('Emma'), ('Dune') RETURNING id")
migrate(
    "second",
    sa.Column("title", sa.Text, index=True, nullable=False),
    sa.Column("author", sa.ForeignKey("authors.id", name="written_by", ondelete="CASCADE")),
    sa.Column("details", JSONB, server_default="{}"),
    sa.Column("score", sa.Float),
    sa.UniqueConstraint("author", "title", name="one_title"),
)
run("SELECT * FROM alembic_version")
run("UPDATE posts SET score = 1766754321.125 WHERE title = 'Emma' RETURNING *")
command.downgrade(settings, "-1")
run("DELETE FROM posts WHERE title = 'Dune' RETURNING *")
command.downgrade(settings, "base")
show("tables", sa.inspect(engine).get_table_names())
