"""Writes the records whose value contains the text `contains` of the config to the topic `then`, and the others to `otherwise`."""

import millrace


class Config:
    def __init__(self, config: dict) -> None:
        """Runs when a topic file is applied. An exception refuses the file."""
        self.contains: bytes = config["contains"].encode()
        self.then = millrace.Output.named(config["then"])
        self.otherwise = millrace.Output.named(config["otherwise"])


def choose(record: millrace.Record, config: Config) -> millrace.Output:
    """Runs for each record."""
    return config.then if config.contains in (record.value or b"") else config.otherwise


Lifecycle, Route = millrace.router_plugin(choose, Config)
