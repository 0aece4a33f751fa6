"""The choice among the outputs of an aggregate."""

import importlib.util

import millrace

try:
    from wit_world.imports import outputs as _host
except ImportError:
    raise RuntimeError("outputs need `import millrace:plugin/outputs@0.1.1;` in wit/world.wit") from None

if importlib.util.find_spec("wit_world.imports.state") is None:
    raise RuntimeError("only an aggregate can choose the outputs of its results; a router returns an Output")

millrace._choose = _host.choose


def to(topic: str, result: millrace.Record | millrace.Copy) -> millrace.Copy:
    """Returns a result that is written to this topic instead of the first of `outputs`.

    Use it as in `yield to("alerts", record.copy(value=value))`. Raises `Reject` if the attachment has no such output.
    """
    if topic not in millrace._topics:
        # The topic may come from the record, so the reason does not quote it.
        raise millrace.Reject(f"the topic of a result is none of `outputs`: {', '.join(millrace._topics)}")
    copy = result if isinstance(result, millrace.Copy) else result.copy()
    return millrace.Copy((*copy._parts[:4], millrace._topics.index(topic)))
