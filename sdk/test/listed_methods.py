"""Runs every method of a user's session in the mode `listed`. listed_methods.test.ts creates the schema."""

import pytest

from kalamdb import AsyncSession, File, Kalam, KalamError

QUERY = "SELECT * FROM items WHERE id = $1"
METHODS = """batch call call_rows delete_stream download execute first insert read_stream sql stream transact
    transaction upload value watch"""
assert [name for name in dir(AsyncSession) if name[0] != "_"] == METHODS.split()

with Kalam() as db:
    db.insert("items")
    db.insert("items", id=-10, n=1, x=float("nan"), data=b"a")
    assert db.call("plus", a=1) == 2
    assert db.call_rows("plus", a=1, b=2) == [{"plus": 3}]
    for run in (db.sql, db.first, db.value, db.execute):
        assert run(QUERY, -10)
    with db.watch(QUERY, -10):
        pass

    [row] = db.upload("INSERT INTO items (scan) VALUES (FILE('a')) RETURNING *", files={"a": File("a.txt", b"a")})
    assert db.download("items", row["scan"]) == b"a"
    path = "into/default.items/note/-11"
    with db.stream(path, restart=True, ttl_seconds=600) as writer:
        writer.write("a")
    assert list(db.read_stream(path))[-1] == "a"
    db.delete_stream(path)

    with db.batch() as batch:
        batch.execute("SELECT 2")
    with pytest.raises(KalamError, match="not an allowed"), db.batch() as batch:
        batch.insert("items")
    with pytest.raises(KalamError, match="not an allowed"), db.transaction() as tx:
        tx.insert("items")
    with pytest.raises(KalamError, match="not an allowed"):
        db.transact(lambda tx: tx.insert("items"))
