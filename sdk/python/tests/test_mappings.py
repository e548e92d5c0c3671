"""Every mapping is encoded like a dict."""

import builtins
import dataclasses
from collections import ChainMap, UserDict
from collections.abc import Callable, Mapping
from datetime import date
from types import MappingProxyType
from typing import Any

import msgspec
import pytest

from kalamdb._http import json_request
from kalamdb._values import to_param

Kind = Callable[[dict[str, Any]], Mapping[str, Any]]
KINDS: list[Kind] = [MappingProxyType, ChainMap, UserDict]
if hasattr(builtins, "frozendict"):  # Python 3.15
    KINDS.append(builtins.frozendict)
pytestmark = pytest.mark.parametrize("kind", KINDS)


@dataclasses.dataclass
class Box:
    content: object


def encode(value: object) -> bytes:
    return msgspec.json.encode(to_param(value))


def test_a_parameter_can_be_or_contain_a_mapping(kind: Kind) -> None:
    assert encode(kind({})) == b"{}"
    assert encode(kind({"a": [kind({"day": date(2026, 1, 2)})]})) == b'{"a":[{"day":"2026-01-02"}]}'
    assert encode([{"a": kind({"b": None})}]) == b'[{"a":{"b":null}}]'
    assert encode(Box([kind({"a": Box(1)})])) == b'{"content":[{"a":{"content":1}}]}'


def test_a_mapping_rejects_the_values_that_a_dict_rejects(kind: Kind) -> None:
    with pytest.raises(ValueError, match="not JSON compliant"):
        encode(kind({"a": float("nan")}))
    with pytest.raises(TypeError, match="cannot send a value of type set"):
        encode(kind({"a": {1}}))
    members: list[object] = []
    members.append(kind({"self": members}))
    with pytest.raises(ValueError, match="Circular reference"):
        encode(members[0])


def test_a_request_body_can_contain_a_mapping(kind: Kind) -> None:
    assert json_request("/", {"data": kind({"a": [kind({"b": 1})]})}).body == b'{"data":{"a":[{"b":1}]}}'
    with pytest.raises(TypeError, match="cannot send a value of type object"):
        json_request("/", {"data": kind({"a": object()})})
