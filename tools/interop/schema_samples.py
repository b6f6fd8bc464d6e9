"""Writes schema_samples.json: records from Confluent's serializers, what the console must show, and the answers of a registry.

It needs `pip install 'confluent-kafka[avro,protobuf,json]' grpcio-tools`, which the checks do without.
"""

import datetime
import decimal
import importlib
import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.json_format import ParseDict

CONTEXT = SerializationContext("samples", MessageField.VALUE)
TIME = "2026-01-02T03:04:05.000006Z"
CITY = json.dumps({"type": "record", "name": "geo.City", "fields": [{"name": "name", "type": "string"}]})
PROTOS = {
    "city": 'syntax = "proto2"; package shop.geo; message City { optional string name = 1; repeated int32 codes = 2; }',
    "order": """syntax = "proto3"; package shop.orders; option java_package = "shop";
import "city.proto"; import "google/protobuf/timestamp.proto"; import "google/protobuf/duration.proto";
import "google/protobuf/struct.proto"; import "google/protobuf/wrappers.proto"; import "google/protobuf/any.proto";
enum State { NEW = 0; PAID = 1; }
message Order {
  uint64 order_id = 1; int64 low = 2; sint64 change = 3; int32 small = 4; fixed64 hash = 5; sfixed32 bits = 6; float rate = 7;
  repeated double prices = 8; repeated State states = 9; map<int64, geo.City> cities = 10; bytes raw = 11; optional bool gift = 12;
  oneof origin { string note = 13; Order parent = 14; }
  google.protobuf.Timestamp at = 15; google.protobuf.Duration wait = 16; google.protobuf.Struct extra = 17;
  google.protobuf.Int64Value count = 18; google.protobuf.Any any = 19;
}
message Outer { enum Side { LEFT = 0; } message First {} message Second { string text = 1; } }
message Maps {
  message Before { string before = 1; } // map<int32, int32> message Not {
  map<string, int32> counts = 1 [json_name = "}"];
  message Buyer { string buyer = 1; } message Seller { string seller = 1; } message Sum { int32 sum = 1; }
  message Last { map <int32, int32> more = 2; message Deep { bool deep = 1; } }
}""",
}
ANSWERS = {"/subjects/city/versions/1": {"schema": CITY}, "/subjects/geo%2Fcity.proto/versions/1": {"schema": PROTOS["city"]}}
Samples = Iterator[tuple[dict, bytes, Any]]


def avro(client: SchemaRegistryClient) -> Samples:
    plain = {
        "id": ("long", 2**63 - 1), "low": ("long", -2**63), "small": ("int", -3), "rate": ("float", 0.1), "exact": ("double", 1e-300),
        "gift": ("boolean", True), "__proto__": (["null", "string"], "<b>é</b>"), "city": ("geo.City", {"name": "Oslo"}),
        "state": ({"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]}, "PAID"), "parent": (["null", "Order"], None),
        "steps": ({"type": "map", "values": {"type": "array", "items": "State"}}, {"a": ["NEW", "PAID"], "b": []}),
    }
    fields = {name: (kind, value, value) for name, (kind, value) in plain.items()} | {
        "raw": ({"type": "fixed", "name": "Two", "size": 2}, b"\0\xff", "0x00ff"),
        "price": ({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}, decimal.Decimal("-0.05"), -0.05),
        "day": ({"type": "int", "logicalType": "date"}, datetime.date(1969, 7, 20), "1969-07-20"),
        "at": ({"type": "long", "logicalType": "timestamp-micros"}, datetime.datetime.fromisoformat(TIME), TIME),
    }
    kinds, value, shown = ({name: field[column] for name, field in fields.items()} for column in range(3))
    text = json.dumps({"type": "record", "name": "Order", "namespace": "shop",
                       "fields": [{"name": n, "type": t} for n, t in kinds.items()]})
    client.register_schema("city", Schema(CITY, "AVRO"))
    serialize = AvroSerializer(client, Schema(text, "AVRO", [SchemaReference("geo.City", "city", 1)]))
    answer = {"schema": text, "references": [{"name": "geo.City", "subject": "city", "version": 1}]}
    yield answer, serialize(value | {"parent": value}, CONTEXT), shown | {"parent": shown}
    yield {"schema": '"string"'}, AvroSerializer(client, '"string"')("plain", CONTEXT), "plain"
    yield {"schema": '"bytes"'}, AvroSerializer(client, '"bytes"')(b"\1\2", CONTEXT), "0x0102"


def protobuf(client: SchemaRegistryClient) -> Samples:
    with tempfile.TemporaryDirectory() as directory:
        for name, text in PROTOS.items():
            Path(directory, f"{name}.proto").write_text(text)
            subprocess.run([sys.executable, "-m", "grpc_tools.protoc", "-I.", "--python_out=.", f"{name}.proto"], cwd=directory, check=True)
        sys.path.append(directory)
        types = importlib.import_module("order_pb2")
    order = {"order_id": 2**64 - 1, "low": -2**63, "change": -2**53 - 1, "small": -1, "hash": 2**63 + 1, "bits": -2, "rate": 0.1,
             "prices": [1.5, "NaN"], "states": ["NEW", "PAID", 7], "cities": {"-5": {"name": "Oslo", "codes": [1, 2]}}, "gift": False,
             "parent": {"note": "é"}, "at": TIME, "wait": "-1.500s", "extra": {"a": [1, None, "x", {"b": True}]}, "count": 0,
             "any": {"@type": "type.googleapis.com/google.protobuf.Duration", "value": "1000s"}}
    answer = {"schemaType": "PROTOBUF", "schema": PROTOS["order"],
              "references": [{"name": "city.proto", "subject": "geo/city.proto", "version": 1}]}
    for message, shown in [(ParseDict(order, types.Order(raw=b"\0\xff")), order | {"raw": "0x00ff"}),
                           (types.Outer.Second(text="inner"), {"text": "inner"}), (types.Maps.Before(before="a"), {"before": "a"}),
                           (types.Maps.Buyer(buyer="b"), {"buyer": "b"}), (types.Maps.Seller(seller="c"), {"seller": "c"}),
                           (types.Maps.Last.Deep(deep=True), {"deep": True})]:
        yield answer, ProtobufSerializer(type(message), client)(message, CONTEXT), shown


def json_schema(client: SchemaRegistryClient) -> Samples:
    text, value = '{"title": "Order", "type": "object"}', {"id": 2**63 - 1}
    yield {"schemaType": "JSON", "schema": text}, JSONSerializer(text, client)(value, CONTEXT), value


def main() -> None:
    client = SchemaRegistryClient.new_client({"url": "mock://samples"})
    records = []
    for number, (answer, data, shown) in enumerate([*avro(client), *protobuf(client), *json_schema(client)], 1):
        ANSWERS[f"/schemas/ids/{number}"] = answer
        records.append({"id": number, "hex": data[5:].hex(), "shown": json.dumps(shown)})
    Path(__file__).with_suffix(".json").write_text(json.dumps({"answers": ANSWERS, "records": records}, indent=1) + "\n")


if __name__ == "__main__":
    main()
