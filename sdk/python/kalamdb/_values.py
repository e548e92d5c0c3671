"""Conversion between Python values and the JSON of the HTTP API, which docs/reference/types.md describes."""

import base64
import dataclasses
import json
import math
import struct
from collections.abc import Callable, Mapping
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from typing import Any, TypedDict, cast
from uuid import UUID

import msgspec

from ._errors import KalamError

Row = dict[str, Any]
"""A row, keyed by column name."""
Json = dict[str, Any]
Decoder = Callable[[Any], Any]

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)
_INFINITE: dict[int | str, datetime] = {
    "infinity": datetime.max.replace(tzinfo=UTC),
    "-infinity": datetime.min.replace(tzinfo=UTC),
}


@dataclasses.dataclass(frozen=True)
class FileRef:
    """The value of a FILE column. `size` is in bytes, and `name` is the name that was uploaded."""

    id: str
    sub: str
    name: str
    size: int
    mime: str
    sha256: str
    shard: int | None = None


def mapping_to_dict(value: object) -> dict[Any, Any]:
    """Converts a mapping for a JSON encoder, which knows only dict. Raises TypeError for any other value."""
    if not isinstance(value, Mapping):
        raise TypeError(f"cannot send a value of type {type(value).__name__}")
    return dict(value)


def dict_or_str(value: object) -> object:
    """Converts a value that Pydantic cannot serialize."""
    return dict(value) if isinstance(value, Mapping) else str(value)


def _plain_containers(value: object) -> object:
    """Works like `dataclasses.asdict`, which fails for a mapping that cannot be copied, such as MappingProxyType."""
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: _plain_containers(getattr(value, field.name)) for field in dataclasses.fields(value)}
    if isinstance(value, Mapping):
        return {key: _plain_containers(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return list(map(_plain_containers, value))
    return value


def _simplify(value: Any) -> object:
    """Converts one level of a value for which JSON has no type. Raises TypeError if there is no conversion."""
    if isinstance(value, datetime):
        if value.utcoffset() is None:
            raise ValueError(f"datetime {value} has no time zone; set tzinfo, for example to datetime.UTC")
        return value.astimezone(UTC).isoformat()
    if isinstance(value, date | time | UUID | IPv4Address | IPv6Address | IPv4Network | IPv6Network):
        return str(value)
    if isinstance(value, timedelta):
        return f"{value.days} days {value.seconds}.{value.microseconds:06} seconds"
    if isinstance(value, Decimal):
        return format(value, "f")
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, FileRef):
        return json.dumps({name: field for name, field in vars(value).items() if field is not None})
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return _plain_containers(value)
    if hasattr(value, "model_dump"):  # Pydantic
        return value.model_dump(mode="json")
    if hasattr(value, "tolist"):  # NumPy
        return value.tolist()
    return mapping_to_dict(value)


# msgspec is not used for containers, because it silently writes NaN as null.
to_json = json.JSONEncoder(default=_simplify, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode


def to_param(value: object) -> object:
    """Returns an immutable copy of a parameter that msgspec can encode."""
    if value is None or type(value) in (str, int, bool):
        return value
    if isinstance(value, float):
        return float(value) if math.isfinite(value) else json.dumps(value)
    if isinstance(value, bytes | bytearray | memoryview):
        return msgspec.Raw(msgspec.json.encode({"type": "Buffer", "data": list(bytes(value))}))
    if isinstance(value, list) and value and all(isinstance(item, bytes | None) for item in value):  # BYTES[]
        value = [None if item is None else list(item) for item in value]
    if isinstance(value, dict | list | tuple | str | int):
        return msgspec.Raw(to_json(value))
    return to_param(_simplify(value))


def pack_vector(param: msgspec.Raw) -> object:
    """Returns the binary form of a parameter that becomes a vector. An invalid one is left for the server to report."""
    try:
        numbers = msgspec.json.decode(param, type=list[float])
        binary = struct.pack(f">HH{len(numbers)}f", len(numbers), 0, *numbers)
    except msgspec.DecodeError, OverflowError, struct.error:
        return param
    return {"$vector": base64.urlsafe_b64encode(binary).decode()}


def _timestamp(microseconds: int | str) -> datetime:
    if isinstance(microseconds, int):
        return _EPOCH + _MICROSECOND * microseconds
    return _INFINITE.get(microseconds) or _timestamp(int(microseconds))


def _date(days: int | str) -> date:
    return (_INFINITE.get(days) or _EPOCH + timedelta(days=int(days))).date()


def _time(microseconds: int) -> time:
    seconds, fraction = divmod(microseconds, 1_000_000)
    return time(seconds // 3600, seconds // 60 % 60, seconds % 60, fraction)


_DECODERS: dict[str, Decoder] = {
    "BigInt": int,
    "Float": float,
    "Double": float,
    "Decimal": Decimal,
    "Timestamp": _timestamp,
    "DateTime": _timestamp,
    "Date": _date,
    "Time": _time,
    "Uuid": UUID,
    "Json": json.loads,
    "Bytes": bytes,
    "Encrypted": lambda text: bytes.fromhex(text[2:]),
    "Embedding": lambda numbers: list(map(float, numbers)),
    "Vector": lambda numbers: list(map(float, numbers)),
    "File": msgspec.json.Decoder(FileRef).decode,
}


def type_name(data_type: str | Json) -> str:
    """Returns the name of a type without its arguments, such as `Decimal`."""
    return data_type if isinstance(data_type, str) else next(iter(data_type))


def _decoder(data_type: str | Json) -> Decoder | None:
    if isinstance(data_type, str) or "Array" not in data_type:
        return _DECODERS.get(type_name(data_type))
    element = _decoder(data_type["Array"])
    if element is None:
        return None
    is_list = type_name(data_type["Array"]) in ("Bytes", "Embedding", "Vector")

    def decode_item(item: Any) -> Any:
        """Decodes an element, or a list that is another dimension."""
        if isinstance(item, list) and (not is_list or (item and isinstance(item[0], list | None))):
            return list(map(decode_item, item))
        return None if item is None else element(item)

    return lambda items: list(map(decode_item, items))


def decoders(types: Mapping[str, str | Json]) -> dict[str, Decoder]:
    """Returns a decoder for each column whose JSON value is not already its Python value."""
    return {name: decoder for name, kind in types.items() if (decoder := _decoder(kind))}


def _unreadable(column: str, cause: Exception) -> KalamError:
    message = f'Python cannot represent the value of column "{column}": {cause}'
    return KalamError("UNREADABLE", message, hint="Cast the column to TEXT.")


def decode(row: Row, columns: Mapping[str, Decoder]) -> Row:
    """Converts the values of a row in place, and returns the row."""
    for name, decoder in columns.items():
        if (value := row.get(name)) is not None:
            try:
                row[name] = decoder(value)
            except (ValueError, OverflowError) as error:
                raise _unreadable(name, error) from error
    return row


def to_model[Model = Row](row: object, model: type[Model] | None) -> Model:
    """Validates a row against a Pydantic model, or against any type that msgspec supports."""
    if model is None:
        return cast(Model, row)
    try:
        if validate := getattr(model, "model_validate", None):
            return cast(Model, validate(row))
        return msgspec.convert(row, model, strict=False)
    except (ValueError, msgspec.ValidationError) as error:
        raise KalamError("UNREADABLE", f"row does not match {model.__name__}: {error}") from error


class _Result(TypedDict, total=False):
    schema: list[Json]
    rows: msgspec.Raw
    row_count: int


class _Results(TypedDict):
    results: list[_Result]


parse_results = msgspec.json.Decoder(_Results).decode
"""Parses the results of an SQL response, and leaves their rows as JSON for `read_rows` or `read_value`."""


def _lists(result: Json) -> list[list[Any]]:
    rows = result.get("rows", [])
    return cast("list[list[Any]]", msgspec.json.decode(rows) if isinstance(rows, msgspec.Raw) else rows)


def read_value(result: Json) -> Any:
    """Returns the first column of the first row of one statement's result, or None if there is none."""
    if not (rows := _lists(result)) or not result["schema"]:
        return None
    name, kind = result["schema"][0]["name"], result["schema"][0]["data_type"]
    return decode({name: rows[0][0]}, decoders({name: kind}))[name]


def _check_names(names: list[str]) -> None:
    """Raises KalamError if a dict would lose a column. System columns may repeat, as in `SELECT *` of a join."""
    if len(set(names)) < len(names):
        for name in names:
            if name not in ("_seq", "_deleted") and names.count(name) > 1:
                message = f'the result has more than one column named "{name}"'
                raise KalamError("UNREADABLE", message, hint="Give each column its own name with AS.")


def _parse_dicts(rows: msgspec.Raw, names: list[str], columns: Mapping[str, Decoder]) -> list[Row]:
    """Converts many rows. A list for each row would double the time, because the garbage collector scans lists."""
    native: dict[str, Any] = {name: decoder for name, decoder in columns.items() if decoder is int or decoder is float}
    fields: list[tuple[str, Any]] = [(name, native[name] | None if name in native else Any) for name in names]
    record: Any = msgspec.defstruct("Record", fields, array_like=True, gc=False)
    dicts = list(map(msgspec.structs.asdict, msgspec.json.decode(rows, type=list[record], strict=False)))
    for name, decoder in columns.items():
        try:
            for row in () if name in native else dicts:
                if (value := row[name]) is not None:
                    row[name] = decoder(value)
        except (ValueError, OverflowError) as error:
            raise _unreadable(name, error) from error
    return dicts


def read_rows[Model = Row](result: Json, model: type[Model] | None) -> list[Model]:
    """Returns the rows of one statement's result."""
    schema = result.get("schema", ())
    names = [column["name"] for column in schema]
    _check_names(names)
    columns = decoders({column["name"]: column["data_type"] for column in schema})
    rows = result.get("rows")
    # The fields of a struct must be distinct identifiers, and must not be special attributes.
    if isinstance(rows, msgspec.Raw) and len({n for n in names if n.isidentifier() and n[:2] != "__"}) == len(names):
        dicts = _parse_dicts(rows, names, columns)
    else:
        dicts = [decode(dict(zip(names, row, strict=True)), columns) for row in _lists(result)]
    return cast("list[Model]", dicts) if model is None else [to_model(row, model) for row in dicts]
