"""Writes the records whose value contains the text `contains` of the config to the topic `then`, and the others to `otherwise`."""

import millrace


class Config:
    def __init__(self, config: dict) -> None:
        """Runs when a topic file is applied. An exception refuses the file."""
        self.contains: bytes = config["contains"].encode()
        self.then = millrace.Output.named(config["then"])
        self.otherwise = millrace.Output.named(config["otherwise"])


def choose(record: millrace.Record, config: Config) -> millrace.Output | list[millrace.Output]:
    """Runs for each record."""
    # A record without a value is a tombstone. It deletes its key, which either topic may have.
    if record.value is None:
        return [config.then, config.otherwise]
    return config.then if config.contains in record.value else config.otherwise


Lifecycle, Route = millrace.router_plugin(choose, Config)
