"""`headers` and `view`: plugins on batches of one record, each beside the same load without a plugin."""

from ..metrics import MILLION
from ..products import Millrace
from ..programs import Failure, check_count
from ..run import Run
from . import latency

HEADERS = f"""
[topic]
name = "headers"
partitions = {latency.PARTITIONS}
[[plugin]]
use = "add-headers"
stage = "produce"
config = {{ texts = {{ origin = "compare" }} }}
"""

VIEW = """
[topic]
name = "view"
kind = "view"
of = "view-source"
[[plugin]]
use = "filter-fields"
stage = "fetch"
config = { where = "odd == true" }
"""


def headers(run: Run, broker: Millrace) -> None:
    topics = ["headers-plain", "headers"]
    with broker.fresh():
        broker.start()
        broker.create("headers-plain", latency.PARTITIONS)
        broker.apply(HEADERS)
        for topic in run.in_turn(topics):
            latency.small_load(run, broker, topic, topic, "--seconds", max(4 * run.scale, 1), "--warmup", 1)
        plain, stamped = (broker.load("consume", "--topic", topic) for topic in topics)
        check_count(stamped, plain["records"])
        if stamped["wire_bytes"] <= plain["wire_bytes"]:
            raise Failure("the records have not grown, so add-headers has not run")


def view(run: Run, broker: Millrace) -> None:
    records = run.scaled(300_000)
    with broker.fresh():
        broker.start()
        # With an odd number of partitions, the filter keeps every other record of each.
        broker.create("view-source", 7)
        broker.load("fill", "--topic", "view-source", "--records", records)
        broker.apply(VIEW)
        # The view is read only once, because a second read would come from its cache.
        for topic, passes, shown in run.in_turn([("view-source", 5, records), ("view", 1, records // 2)]):
            report = broker.measure(topic, "consume", "--topic", topic, "--connections", 2, "--passes", passes)
            check_count(report, passes * shown)
            read = passes * records
            cpu_mrec = report["cpu_s"] / read * MILLION
            run.record(topic, broker.name, report, krec_s=read / report["elapsed_s"] / 1e3, cpu_mrec=cpu_mrec)
