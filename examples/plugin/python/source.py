"""Writes a numbered record at each interval. Replace the counter with a position in the other system."""

import millrace_connector as connector

#: Names what is read, such as a table or a file. Each source partition has its own offset.
PARTITION = {"counter": "main"}


class Config(connector.Config):
    topic: str = connector.setting("The topic.")
    #: The setting `interval.ms`.
    interval_ms: int = connector.setting("The time between two records.", default=1000)


class Counter(connector.Source):
    def __init__(self, config: Config, task: connector.Task, saved: connector.Offsets) -> None:
        self.config = config
        self.next: int = saved.get(PARTITION).get("next", 0)
        print(f"continuing at {self.next}")

    def poll(self, polled: connector.Polled, wait: float) -> None:
        polled.add(self.config.topic, f"record {self.next}")
        self.next += 1
        # The broker stores the records and the offset in one transaction.
        polled.offset(PARTITION, {"next": self.next})
        polled.idle(self.config.interval_ms / 1000)


Connector, Source = connector.source_connector(Counter, Config)
