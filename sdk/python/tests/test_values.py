"""Round trips of every column type, through queries, live queries and topics."""

import dataclasses
import os
from collections import ChainMap, UserDict
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from types import MappingProxyType
from typing import Any, assert_type
from uuid import UUID

import numpy
import pydantic
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from pydantic_core import to_jsonable_python

from kalamdb import File, FileRef, Job, Kalam, KalamError, Row
from kalamdb._values import dict_or_str

SCALE = int(os.environ.get("KL_IT_SCALE", "1"))
examples = settings(
    max_examples=15 * SCALE,
    derandomize=SCALE == 1,
    database=None,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)


def integers(bits: int) -> st.SearchStrategy[int]:
    low, high = -(1 << bits - 1), (1 << bits - 1) - 1
    return st.integers(low, high) | st.sampled_from([low, high])


# Hypothesis needs seconds to build its Unicode tables, so strings are made from code points.
texts = st.lists(st.integers(1, 127) | st.integers(128, 0xD7FF) | st.integers(0xE000, 0x10FFFF)).map(
    lambda points: "".join(map(chr, points))
)
finite = st.floats(allow_nan=False, allow_infinity=False)
documents = st.recursive(
    st.none() | st.booleans() | integers(100) | finite | texts,
    lambda inner: st.lists(inner) | st.dictionaries(texts, inner),
    max_leaves=6,
)
instants = st.datetimes(timezones=st.just(UTC))
TYPES: dict[str, tuple[Any, st.SearchStrategy[Any]]] = {
    "BOOLEAN": (bool, st.booleans()),
    "SMALLINT": (int, integers(16)),
    "INT": (int, integers(32)),
    "BIGINT": (int, integers(64)),
    "REAL": (float, st.floats(width=32)),
    "DOUBLE": (float, st.floats()),
    "DECIMAL(38, 10)": (Decimal, integers(127).map(lambda n: Decimal(f"{n}e-10"))),
    "TEXT": (str, texts),
    "TIMESTAMP": (datetime, instants),
    "DATETIME": (datetime, instants),
    "DATE": (date, st.dates()),
    "TIME": (time, st.times()),
    "UUID": (UUID, st.uuids()),
    "INET": (str, (st.ip_addresses(v=4) | st.ip_addresses(network="2000::/3")).map(str)),
    "JSON": (Any, documents),
    "BYTES": (bytes, st.binary()),
    "EMBEDDING(3)": (list[float], st.lists(st.floats(-65536, 65536, width=32), min_size=3, max_size=3)),
    "ENCRYPTED": (Any, st.binary(min_size=76, max_size=76).map(lambda rest: b"\x01" + rest)),
    "BIGINT[]": (list[int | None], st.lists(st.none() | st.integers(-(2**63), 2**63 - 1))),
    "DATETIME[]": (list[datetime], st.lists(instants)),
    "BYTES[]": (list[bytes], st.lists(st.binary())),
    "app.mood": (str, st.sampled_from(["sad", "glad"])),
}


def assert_same(kind: str, found: Any, sent: Any) -> None:
    if kind != "JSON":
        assert type(found) is type(sent)
    if sent is not None and kind in ("REAL", "EMBEDDING(3)"):  # The server sends the shortest text of a 32-bit float.
        found = numpy.float32(found).tolist()
    assert found == sent or (found != found and sent != sent)


@pytest.mark.parametrize("kind", TYPES)
def test_round_trip(admin: Kalam, table: str, kind: str) -> None:
    python_type, values = TYPES[kind]
    admin.execute(f"ALTER TABLE {table} ADD COLUMN v {kind}")
    admin.execute(f"CREATE TOPIC {table}_topic; ALTER TOPIC {table}_topic ADD SOURCE {table} ON INSERT")
    sent: list[Any] = []

    @examples
    @given(st.none() | values)
    def check(value: Any) -> None:
        sent.append(value)
        admin.insert(table, id=len(sent), v=value)
        assert_same(kind, admin.value(f"SELECT v FROM {table} WHERE id = $1", len(sent)), value)

    check()
    padded = admin.sql(f"SELECT v, repeat('x', 70000) AS padding FROM {table} ORDER BY id")  # parsed as a large result
    for value, padded_row in zip(sent, padded, strict=True):
        assert_same(kind, padded_row["v"], value)
    model: Any = dataclasses.make_dataclass("Typed", [("v", python_type if python_type is Any else python_type | None)])
    with admin.watch(f"SELECT v FROM {table} ORDER BY id", model=model) as live:
        watched = next(live)
    consumed = []
    with Kalam() as db:

        @db.worker(f"{table}_topic", group="g", start="earliest", model=model)
        def collect(job: Job[Any]) -> None:
            consumed.append(job)
            if len(consumed) == len(sent):
                db.stop()

        db.run()
    for value, row, job in zip(sent, watched, consumed, strict=True):
        assert_same(kind, row.v, value)
        assert_same(kind, job.row.v, f"\\x{value.hex()}" if value and kind == "ENCRYPTED" else value)


def test_file_round_trip(admin: Kalam, table: str, tmp_path: Path) -> None:
    @dataclasses.dataclass
    class Scan:
        id: int
        scan: FileRef

    ann = admin.as_user("ann")
    insert = f"INSERT INTO {table} (body, scan) VALUES ($1, FILE('f')) RETURNING id, scan"

    @examples
    @given(st.binary(), st.sampled_from(["a.bin", "grüße 1.bin"]), st.booleans())
    def check(content: bytes, name: str, from_disk: bool) -> None:
        (tmp_path / name).write_bytes(content)
        [row] = ann.upload(insert, "x", files={"f": tmp_path / name if from_disk else File(name, content)}, model=Scan)
        assert (row.scan.name, row.scan.size) == (name, len(content))
        assert ann.value(f"UPDATE {table} SET scan = $1 WHERE id = $2 RETURNING scan", row.scan, row.id) == row.scan
        assert ann.download(table, row.scan) == content
        with pytest.raises(KalamError, match="FILE_NOT_FOUND"):
            admin.as_user("bob").download(table, row.scan)

    check()


def test_other_parameters(admin: Kalam) -> None:
    assert admin.value("SELECT $1::VECTOR(2)", numpy.array([1, 0.5], numpy.float32)) == [1, 0.5]
    assert admin.value("SELECT $1 + $2", numpy.int64(1), numpy.float64(0.5)) == 1.5
    assert admin.value("SELECT $1::UUID = ANY($2)", UUID(int=1), [UUID(int=1)]) is True
    assert admin.value("SELECT $1::JSON", MappingProxyType({"a": [MappingProxyType({"b": 1})]})) == {"a": [{"b": 1}]}
    noon = datetime(2026, 1, 1, 12, tzinfo=timezone(timedelta(hours=2)))
    assert admin.value("SELECT $1::TIMESTAMP", noon) == noon
    for invalid in (noon.replace(tzinfo=None), [float("nan")], object(), {1}):
        with pytest.raises((TypeError, ValueError)):
            admin.value("SELECT $1", invalid)
    with pytest.raises(KalamError, match='column "late"'):
        admin.value("SELECT TIME '24:00:00' AS late")


def test_pydantic_keeps_a_mapping_as_an_object() -> None:
    value = MappingProxyType({"a": UserDict(b=ChainMap({"c": 1})), "d": int})
    assert to_jsonable_python(value, fallback=dict_or_str) == {"a": {"b": {"c": 1}}, "d": "<class 'int'>"}


def test_models(admin: Kalam) -> None:
    class Note(pydantic.BaseModel):
        id: int

    assert assert_type(admin.sql("SELECT 1 AS id"), list[Row]) == [{"id": 1}]
    assert assert_type(admin.sql("SELECT 1 AS id, 2 AS other", model=Note), list[Note]) == [Note(id=1)]
    assert admin.value("SELECT $1::JSON", Note(id=1)) == {"id": 1}
    with pytest.raises(KalamError, match="does not match Note"):
        admin.first("SELECT 'x' AS id", model=Note)


def test_a_large_batch_packs_only_its_vectors(admin: Kalam, table: str) -> None:
    admin.execute(f"ALTER TABLE {table} ADD v EMBEDDING(1536), ADD exact DOUBLE[], ADD doc JSON")
    ann = admin.as_user("ann")
    vector = [-1 / (n + 300) for n in range(1536)]
    ann.insert(table, id=1, v=vector)
    with ann.batch() as batch:
        batch.insert(table, id=2, exact=vector, doc=vector)
        batch.execute(f"INSERT INTO {table} (id, v, exact, doc) VALUES (3, $1::vector, $2, $1)", vector, vector)
        for _ in range(250):
            batch.insert(table, v=vector)
            batch.execute(f"INSERT INTO {table} (v) VALUES ($1::vector)", vector)
    assert ann.value(f"SELECT count(*) FROM {table} WHERE v <-> $1::vector = 0", vector) == 502
    assert ann.sql(f"SELECT exact, doc FROM {table} WHERE id IN (2, 3)") == [{"exact": vector, "doc": vector}] * 2


def test_invalid_vectors_and_oversized_requests(admin: Kalam) -> None:
    assert admin.value("SELECT $1::vector", {"$vector": "AAEAAD-AAAA"}) == [1]
    for text in ("", "!", "AAIAAD-AAAA", "AAEAAH-AAAA", "A" * 100_000):
        with pytest.raises(KalamError, match="not a binary vector"):
            admin.value("SELECT $1::vector", {"$vector": text})
    for text in ("!", "AAEAAD-AAAA"):
        assert admin.value("SELECT $1::JSON", {"$vector": text}) == {"$vector": text}
    with pytest.raises(KalamError, match=r"(?s)67108864 bytes.*request_body_limit_bytes"):
        admin.value("SELECT $1", "x" * (64 << 20))


def test_a_large_result_equals_a_small_one(admin: Kalam) -> None:
    extremes = (
        "'NaN'::float8 a, '-Infinity'::float8 b, 'Infinity'::real c, -0.0::float8 d, 1e300::float8 e, 1e17::float8 f"
    )
    times = "'infinity'::timestamp a, '9999-12-31 23:59:59.999999'::timestamp b, (-9223372036854775807 - 1) c"
    names = '1 AS "?é x"', "1 AS é, 2 AS class, 3 AS _seq", "1 AS __dict__, 2 AS __class__", "1 AS _seq, 2 AS _seq"
    for columns in (extremes, times, *names):
        [row] = admin.sql(f"SELECT {columns}")
        large = admin.sql(f"SELECT {columns} FROM generate_series(1, 20000)")
        assert (len(large), repr(large[-1])) == (20000, repr(row))
    assert admin.value("SELECT i::bigint FROM generate_series(7, 20000) g(i)") == 7
    with pytest.raises(KalamError, match=r'UNREADABLE.*column "t"'):
        admin.sql("SELECT '24:00'::time AS t FROM generate_series(1, 20000)")
