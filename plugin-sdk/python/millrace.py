"""The SDK for Millrace plugins in Python. It translates between records and the interface in wit/.

A plugin can also write to the broker's log:

    from wit_world.imports import logging
    logging.log(logging.Level.INFO, "a text")
"""

import json
from dataclasses import dataclass
from typing import Any, Callable, Iterator, Optional, Union

from componentize_py_types import Err
from wit_world.imports.types import Batch, Rejection

# The numbers of types.wit, transform.wit and route.wit.
_WORDS = 8
_NULL = 0xFFFFFFFF
_UNCHANGED = 0xFFFFFFFE
_KEEP, _DROP, _REJECT, _CHANGE, _SEVERAL = 0, 1, 2, 4, 5
_BY_KEY, _SAME_PARTITION = 0xFFFFFFFF, 0xFFFFFFFE

Headers = list[tuple[str, Optional[bytes]]]
Configure = Callable[[dict], Any]

#: What `configure` returned.
_config: Any = None
#: The topics in the `outputs` of the attachment.
_topics: list[str] = []


@dataclass(frozen=True)
class Output:
    """A topic in the `outputs` of the attachment. By default, the key of the record chooses the partition."""

    _topic: int
    _partition: int

    @staticmethod
    def named(topic: str) -> "Output":
        """Returns the output with this topic. Raises ValueError if the attachment has none."""
        if topic not in _topics:
            raise ValueError(f"`outputs` does not contain the topic {topic}")
        return Output(_topics.index(topic), _BY_KEY)

    def partition(self, number: int) -> "Output":
        """Chooses the partition with this number, modulo the number of partitions."""
        return Output(self._topic, number & 0x7FFFFFFF)

    def same_partition(self) -> "Output":
        """Chooses the partition with the number of the one from which the record was read."""
        return Output(self._topic, _SAME_PARTITION)


class Record:
    """A record. What a transform assigns to `key`, `value`, `headers` or `timestamp` is stored."""

    __slots__ = ("key", "value", "timestamp", "_headers", "_is_dropped", "_emitted")

    def __init__(self, data: bytes, words: tuple[int, ...]):
        key, key_length, value, value_length, headers, headers_length, low, high = words
        self.key: Optional[bytes] = None if key_length == _NULL else data[key : key + key_length]
        #: None if the record is a tombstone.
        self.value: Optional[bytes] = None if value_length == _NULL else data[value : value + value_length]
        #: In milliseconds since 1970, or -1 if there is none.
        self.timestamp: int = low | high << 32
        if high >> 31:
            self.timestamp -= 1 << 64
        self._headers = data[headers : headers + headers_length] if headers_length else b""
        self._is_dropped = False
        self._emitted: Optional[list[tuple]] = None

    @property
    def headers(self) -> Headers:
        """The headers. To change them, assign a new list."""
        return list(_read_headers(self._headers))

    @headers.setter
    def headers(self, headers: Headers) -> None:
        self._headers = b"".join(_with_length(part) for name, value in headers for part in (name.encode(), value))

    def drop(self) -> None:
        """Does not store the record."""
        self._is_dropped = True

    def emit(self) -> None:
        """Stores a copy of the record as it is now. If a transform does this, only the copies are stored."""
        if self._emitted is None:
            self._emitted = []
        self._emitted.append(tuple(bytes(part) if isinstance(part, bytearray) else part for part in self._parts()))

    def _parts(self) -> tuple:
        return self.key, self.value, self._headers, self.timestamp

    def _answer(self, originals: tuple, data: bytearray, spans: list[int]) -> int:
        """Returns the verdict for the record, and appends its changes to the answer for the batch."""
        if self._emitted:
            spans += [len(self._emitted), *(word for parts in self._emitted for word in _words(parts, originals, data))]
            return _SEVERAL
        if self._is_dropped:
            return _DROP
        parts = self._parts()
        if parts == originals:
            return _KEEP
        spans += _words(parts, originals, data)
        return _CHANGE


def _words(parts: tuple, originals: tuple, data: bytearray) -> list[int]:
    """Appends the changed parts to `data`, and returns the words that describe them. A part of a wrong type raises an exception."""
    words: list[int] = []
    for part, original in zip(parts[:3], originals):
        if part == original:
            words += (0, _UNCHANGED)
        elif part is None:
            words += (0, _NULL)
        else:
            words += (len(data), len(part))
            data += part
    return [*words, parts[3] & 0xFFFFFFFF, parts[3] >> 32 & 0xFFFFFFFF]


class State:
    """The keys and values of an aggregate for one partition. They are committed together with the emitted records."""

    def __init__(self, host: Any):
        self._host = host
        #: The stream time: the largest timestamp of the partition's records so far.
        self.time: int = 0

    def get(self, key: bytes) -> Optional[bytes]:
        """Returns the value of a key."""
        return self._host.get(_bytes(key))

    def put(self, key: bytes, value: bytes, expires: Optional[int] = None) -> None:
        """Sets the value of a key. It is deleted when the stream time reaches `expires`."""
        self._host.put(_bytes(key), _bytes(value), None if expires is None else int(expires))

    def delete(self, key: bytes) -> None:
        """Deletes a key."""
        self._host.delete(_bytes(key))

    def scan(self, start: bytes = b"", end: Optional[bytes] = None) -> Iterator[tuple[bytes, bytes]]:
        """Yields the keys from `start` on and before `end` in their order, with their values."""
        while entries := self._host.scan(_bytes(start), None if end is None else _bytes(end), 100):
            yield from entries
            start = entries[-1][0] + b"\0"


def _bytes(content: bytes) -> bytes:
    """Raises TypeError for a text, on which the bindings would trap."""
    return bytes(memoryview(content))


def filter_plugin(keep: Callable[[Record, Any], bool], configure: Configure = lambda config: config) -> tuple:
    """Makes the exports `Lifecycle, Filter` of a plugin.

    `configure` checks the `config` of the topic file and returns what `keep` gets. An exception refuses the topic file.
    `keep` returns True if the record is kept. An exception rejects the record, and is the reason that the producer gets.
    """
    from wit_world.exports.filter import Selection

    class Filter:
        def filter(self, batch: Batch) -> Selection:
            bits = bytearray((len(batch.index) // _WORDS + 7) // 8)

            def call(index: int, record: Record) -> None:
                is_kept = keep(record, _config)
                if not isinstance(is_kept, bool):
                    raise TypeError("the filter returned neither True nor False")
                bits[index // 8] |= is_kept << index % 8

            rejected = _for_each_record(batch, call)
            return Selection(bytes(bits), rejected)

    return _lifecycle(configure), Filter


def transform_plugin(change: Callable[[Record, Any], None], configure: Configure = lambda config: config) -> tuple:
    """Makes the exports `Lifecycle, Transform` of a plugin.

    `configure` checks the `config` of the topic file and returns what `change` gets. An exception refuses the topic file.
    `change` changes the record, or drops it with `record.drop()`. An exception rejects the record, and is the reason that
    the producer gets.
    """
    from wit_world.exports.transform import Changes

    class Transform:
        def transform(self, batch: Batch) -> Changes:
            verdicts = bytearray([_REJECT] * (len(batch.index) // _WORDS))
            data, spans = bytearray(), []

            def call(index: int, record: Record) -> None:
                originals = record._parts()
                change(record, _config)
                verdicts[index] = record._answer(originals, data, spans)

            rejected = _for_each_record(batch, call)
            return Changes(bytes(verdicts), bytes(data), spans, rejected)

    return _lifecycle(configure), Transform


def router_plugin(
    choose: Callable[[Record, Any], Union[Output, list[Output]]], configure: Configure = lambda config: config
) -> tuple:
    """Makes the exports `Lifecycle, Route` of a plugin.

    `configure` checks the `config` of the topic file and returns what `choose` gets. An exception refuses the topic file.
    `choose` returns the outputs to which the record is written. An empty list drops the record, and an exception rejects it.
    """
    from wit_world.exports.route import Routes

    class Route:
        def route(self, batch: Batch) -> Routes:
            copies: list[int] = []

            def call(index: int, record: Record) -> None:
                chosen = choose(record, _config)
                outputs = chosen if isinstance(chosen, list) else [chosen]
                if not all(isinstance(output, Output) for output in outputs):
                    raise TypeError("the router returned neither an Output nor a list of them")
                for output in outputs:
                    copies.extend((index, output._topic, output._partition))

            rejected = _for_each_record(batch, call)
            return Routes(copies, rejected)

    return _lifecycle(configure), Route


def aggregate_plugin(add: Callable[[Record, State, Any], None], configure: Configure = lambda config: config) -> tuple:
    """Makes the exports `Lifecycle, Aggregate` of a plugin.

    `configure` checks the `config` of the topic file and returns what `add` gets. An exception refuses the topic file.
    `add` updates the state. For each result, it changes the record and calls `record.emit()`. An exception rejects the record, and
    undoes its changes of the state.
    """
    from wit_world.exports.aggregate import Emitted
    from wit_world.imports import state as host

    class Aggregate:
        def aggregate(self, batch: Batch) -> Emitted:
            data, spans, state = bytearray(), [], State(host)

            def call(index: int, record: Record) -> None:
                originals, state.time = record._parts(), host.begin_record(record.timestamp)
                try:
                    add(record, state, _config)
                    spans.extend([word for it in record._emitted or () for word in (index, *_words(it, originals, data))])
                except Exception:
                    host.undo_record()
                    raise

            rejected = _for_each_record(batch, call)
            return Emitted(bytes(data), spans, rejected)

    return _lifecycle(configure), Aggregate


def _lifecycle(configure: Configure) -> type:
    class Lifecycle:
        def configure(self, setup: Any) -> None:
            global _config, _topics
            _topics = dict(setup.context).get("outputs", "").replace(",", " ").split()
            try:
                _config = configure(json.loads(setup.config))
            except Exception as error:
                raise Err(_reason(error))

    return Lifecycle


def _for_each_record(batch: Batch, call: Callable[[int, Record], None]) -> list[Rejection]:
    """Calls a function for each record. Returns the records for which it raised an exception, with the reasons."""
    rejected = []
    for index, words in enumerate(zip(*[iter(batch.index)] * _WORDS)):
        try:
            call(index, Record(batch.data, words))
        except Exception as error:
            rejected.append(Rejection(index, _reason(error)))
    return rejected


def _reason(error: Exception) -> str:
    return str(error) if isinstance(error, ValueError) else f"{type(error).__name__}: {error}"


def _read_headers(data: bytes) -> Iterator[tuple[str, Optional[bytes]]]:
    """Each header has the length of its name, the name, the length of its value (-1 for null), and the value."""
    at = 0

    def part() -> Optional[bytes]:
        nonlocal at
        number, shift, byte = 0, 0, 0x80
        while byte & 0x80:
            byte = data[at]
            number |= (byte & 0x7F) << shift
            at, shift = at + 1, shift + 7
        if number & 1:
            return None
        start, at = at, at + (number >> 1)
        return data[start:at]

    while at < len(data):
        yield (part() or b"").decode(errors="replace"), part()


def _with_length(part: Optional[bytes]) -> bytes:
    number, varint = (1 if part is None else len(part) * 2), bytearray()
    while number >= 0x80:
        varint.append(number & 0x7F | 0x80)
        number >>= 7
    varint.append(number)
    return bytes(varint) + (part or b"")
