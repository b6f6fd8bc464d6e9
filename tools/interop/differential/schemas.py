"""Encodes requests and decodes responses with the message schemas in Apache Kafka's libraries.

A message is a dictionary with the field names of its schema. Fields that a version lacks are left out, and missing ones get their defaults.
"""

import functools
import io
import json
import re
import struct
import zipfile
from typing import Any

import provision
from checks.wire import uvarint

Message = dict[str, Any]

NUMBERS = {"bool": ">?", "int8": ">b", "int16": ">h", "uint16": ">H", "int32": ">i", "int64": ">q", "float64": ">d"}
NO_ID = "0" * 32


@functools.cache
def version_range(text: str) -> range:
    """Parses `none`, `3`, `3-7` or `3+`."""
    if text == "none":
        return range(0)
    first, _, last = text.replace("+", "-32767").partition("-")
    return range(int(first), int(last or first) + 1)


@functools.cache
def schemas() -> dict[str, Message]:
    """All schemas by name, such as `FetchRequest` or `TopicRecord`."""
    texts = []
    for library in ("clients", "metadata"):
        [path] = provision.JARS.glob(f"kafka-{library}-*.jar")
        with zipfile.ZipFile(path) as jar:
            texts += [jar.read(name).decode() for name in jar.namelist() if re.fullmatch(r"common/(message|metadata)/\w+\.json", name)]
    parsed = (json.loads(re.sub(r"^\s*//.*$", "", text, flags=re.MULTILINE)) for text in texts)
    return {schema["name"]: schema for schema in parsed}


def stable_versions(api: str) -> range:
    schema = schemas()[f"{api}Request"]
    versions = version_range(schema["validVersions"])
    return versions[:-1] if schema.get("latestVersionUnstable") else versions


def read_uvarint(data: io.BytesIO) -> int:
    number, shift = 0, 0
    while True:
        [byte] = data.read(1)
        number, shift = number | (byte & 0x7F) << shift, shift + 7
        if byte < 0x80:
            return number


class Codec:
    """One version of one message."""

    def __init__(self, name: str, version: int) -> None:
        self.schema, self.version = schemas()[name], version
        self.is_flexible = self.applies(self.schema, "flexibleVersions")

    def encode(self, message: Message) -> bytes:
        return self.write_struct(self.schema["fields"], message)

    def decode(self, data: io.BytesIO) -> Message:
        return self.read_struct(self.schema["fields"], data)

    def applies(self, field: Message, attribute: str) -> bool:
        return self.version in version_range(field.get(attribute, "none"))

    def members(self, field: Message) -> list[Message]:
        if "fields" in field:
            return field["fields"]
        return next(each["fields"] for each in self.schema["commonStructs"] if each["name"] == field["type"].removeprefix("[]"))

    def length_format(self, field: Message, kind: str) -> str | None:
        """The format of a length prefix, or None if it is a varint."""
        if self.applies(field, "flexibleVersions") if "flexibleVersions" in field else self.is_flexible:
            return None
        return ">h" if kind == "string" else ">i"

    def default(self, field: Message) -> Any:
        kind, text = field["type"], str(field.get("default", ""))
        if text == "null":
            return None
        if kind == "bool":
            return text.lower() == "true"
        if kind in NUMBERS:
            return int(text or "0", 0)
        if kind.startswith("[]"):
            return []
        simple = {"string": text, "uuid": NO_ID, "bytes": b"", "records": None}
        if kind in simple:
            return simple[kind]
        return {each["name"]: self.default(each) for each in self.members(field) if self.applies(each, "versions")}

    def write_struct(self, fields: list[Message], message: Message) -> bytes:
        if unknown := set(message) - {field["name"] for field in fields}:
            raise KeyError(f"{self.schema['name']} has no fields {unknown}")
        plain, tagged = b"", {}
        for field in fields:
            if not self.applies(field, "versions"):
                continue
            data = self.write(field, field["type"], message.get(field["name"], self.default(field)))
            if not self.applies(field, "taggedVersions"):
                plain += data
            elif field["name"] in message:
                tagged[int(field["tag"])] = data
        if not self.is_flexible:
            return plain
        return plain + uvarint(len(tagged)) + b"".join(uvarint(tag) + uvarint(len(data)) + data for tag, data in sorted(tagged.items()))

    def write(self, field: Message, kind: str, value: Any) -> bytes:
        if kind in NUMBERS:
            return struct.pack(NUMBERS[kind], value)
        if kind == "uuid":
            return bytes.fromhex(value)
        if kind[0].isupper():
            if value is None:
                return b"\xff"
            is_nullable = kind == field["type"] and self.applies(field, "nullableVersions")
            return b"\1" * is_nullable + self.write_struct(self.members(field), value)
        value = value.encode() if isinstance(value, str) else value
        length, form = -1 if value is None else len(value), self.length_format(field, kind)
        prefix = struct.pack(form, length) if form else uvarint(length + 1)
        if kind.startswith("[]"):
            return prefix + b"".join(self.write(field, kind[2:], item) for item in value or ())
        return prefix + (value or b"")

    def read_struct(self, fields: list[Message], data: io.BytesIO) -> Message:
        message, tagged = {}, {}
        for field in fields:
            if self.applies(field, "taggedVersions"):
                tagged[int(field["tag"])] = field
                message[field["name"]] = self.default(field)
            elif self.applies(field, "versions"):
                message[field["name"]] = self.read(field, field["type"], data)
        for _ in range(read_uvarint(data) if self.is_flexible else 0):
            tag, value = read_uvarint(data), io.BytesIO(data.read(read_uvarint(data)))
            # millrace adds this field to the results of ReadShareGroupState (docs/internals/formats.md).
            if tag != 10000 or "StateBatches" not in message:
                message[tagged[tag]["name"]] = self.read(tagged[tag], tagged[tag]["type"], value)
        return message

    def read(self, field: Message, kind: str, data: io.BytesIO) -> Any:
        def number(form: str) -> Any:
            return struct.unpack(form, data.read(struct.calcsize(form)))[0]

        if kind in NUMBERS:
            return number(NUMBERS[kind])
        if kind == "uuid":
            return data.read(16).hex()
        is_nullable = kind == field["type"] and self.applies(field, "nullableVersions")
        if kind[0].isupper():
            return None if is_nullable and number(">b") < 0 else self.read_struct(self.members(field), data)
        form = self.length_format(field, kind)
        length = number(form) if form else read_uvarint(data) - 1
        if length < 0:
            if not is_nullable:
                raise ValueError(f"{self.schema['name']} v{self.version}: {field['name']} must not be null")
            return None
        if kind.startswith("[]"):
            return [self.read(field, kind[2:], data) for _ in range(length)]
        return data.read(length).decode() if kind == "string" else data.read(length)
