"""Sends and receives vectors with pgvector's adapters for psycopg, in text and binary format."""
import numpy
import psycopg
from common import TEXTS, URL, embed, show
from pgvector.psycopg import register_vector

db = psycopg.connect(URL, autocommit=True)
for _ in range(2):
    db.execute("CREATE EXTENSION IF NOT EXISTS vector")
    register_vector(db)
    db.execute("CREATE TABLE IF NOT EXISTS notes (id bigserial PRIMARY KEY, body text, v vector(3))")
    db.execute("CREATE INDEX IF NOT EXISTS nearest ON notes USING hnsw (v vector_l2_ops)")
    db.execute("CREATE INDEX IF NOT EXISTS words ON notes USING gin (to_tsvector('english', body))")
with db.cursor().copy("COPY notes (body, v) FROM STDIN WITH (FORMAT BINARY)") as copy:
    copy.set_types(["text", "vector"])
    for text in TEXTS[:3]:
        copy.write_row([text, embed(text)])
db.execute("INSERT INTO notes (body, v) VALUES (%s, %s)", [TEXTS[3], embed(TEXTS[3])])
for binary in (False, True):
    show("read", db.execute("SELECT v FROM notes WHERE id = 1", binary=binary).fetchone()[0].tolist())
query = {"v": numpy.array(embed("cats")), "text": "dog"}
for operator in ("<->", "<=>", "<#>"):
    show(operator, db.execute(f"SELECT id, v {operator} %(v)s FROM notes WHERE id > 1 ORDER BY 2", query).fetchall())
HYBRID = """
    WITH semantic AS (
        SELECT id, rank() OVER (ORDER BY v <=> %(v)s) AS rank FROM notes ORDER BY v <=> %(v)s LIMIT 20
    ), keyword AS (
        SELECT id, rank() OVER (ORDER BY ts_rank_cd(to_tsvector('english', body), query) DESC)
        FROM notes, plainto_tsquery('english', %(text)s) query WHERE to_tsvector('english', body) @@ query
        ORDER BY ts_rank_cd(to_tsvector('english', body), query) DESC LIMIT 20
    )
    SELECT coalesce(semantic.id, keyword.id) AS id,
        coalesce(1.0 / (60 + semantic.rank), 0.0) + coalesce(1.0 / (60 + keyword.rank), 0.0) AS score
    FROM semantic FULL OUTER JOIN keyword ON semantic.id = keyword.id ORDER BY score DESC LIMIT 5"""
show("hybrid", [(id, float(score)) for id, score in db.execute(HYBRID, query)])
show("deleted", db.execute("DELETE FROM notes WHERE v <-> %(v)s < 1.1", query).rowcount)
