"""Steers the requests of schemathesis to what the node of the test has, and keeps them from reaching anything else."""

import collections

import schemathesis

# The values of the segments of paths that exist. The topic, the group, the subject and the connector have the same name.
EXISTING = {"version": "1", "id": "1", "task": "0", "partition": "0", "plugin": "mask-fields", "class": "file-sink"}
calls = collections.Counter()


@schemathesis.hook
def before_call(context, case, kwargs):
    calls[case.operation.label] += 1
    deletes = case.method.upper() == "DELETE"
    for key, value in dict(case.path_parameters or {}).items():
        if calls[case.operation.label] % 3 != 0:
            value = EXISTING.get(key, "orders")
        # Later requests need what has this name.
        case.path_parameters[key] = "spare" if deletes and value == "orders" else value
    # This connector has no address, and the node file limits its directories.
    if case.path.startswith("/connector") and isinstance(case.body, dict) and "offsets" not in case.path:
        config = case.body.get("config") if case.path == "/connectors" else case.body
        if isinstance(config, dict):
            config["connector.class"] = "file-sink"
