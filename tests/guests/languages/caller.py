"""Appends the principal, the name and the groups of the caller to the value."""

from millrace import Record, Reject, caller_export, transform_plugin


def change(record: Record, config: dict[str, object]) -> None:
    caller = record.caller
    if caller is None:
        raise Reject("nobody")
    record.value = " ".join([(record.value or b"").decode(), caller.principal, caller.name, *caller.groups]).encode()


Lifecycle, Transform = transform_plugin(change)
Caller = caller_export()
