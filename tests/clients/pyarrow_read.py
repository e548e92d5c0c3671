"""Prints the columns of each Parquet file in the arguments as one line of JSON, as Arrow reads them."""

import decimal
import json
import sys
import uuid

import pyarrow as pa
import pyarrow.parquet as pq


def text_of(value: object) -> str | None:
    if value is None or isinstance(value, str):
        return value
    if isinstance(value, uuid.UUID):
        return value.hex
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, decimal.Decimal):
        return format(value, "f")
    return json.dumps(value)


for path in sys.argv[1:]:
    table = pq.ParquetFile(path).read()
    table.validate(full=True)
    columns = {}
    for name in table.column_names:
        column = table[name]
        if pa.types.is_temporal(column.type):  # Python's own types lack the extreme values
            column = column.cast(pa.int32() if column.type.bit_width == 32 else pa.int64())
        columns[name] = [text_of(value) for value in column.to_pylist()]
    print(json.dumps(columns))
