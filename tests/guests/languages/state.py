"""Stores each record with a value. One without emits and deletes the entries from its key on and before "z"."""

import millrace


def store(record: millrace.Record, state: millrace.State, config: dict) -> None:
    if record.value is not None:
        return state.put(record.key, record.value)
    for record.key, record.value in state.scan(record.key, b"z"):
        record.emit()
        state.delete(record.key)


Lifecycle, Aggregate = millrace.aggregate_plugin(store)
