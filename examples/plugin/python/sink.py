"""Writes each record as a line to the log of the connector. Replace the standard output with the other system."""

import millrace_connector as connector


class Config(connector.Config):
    prefix: str = connector.setting("The beginning of each line.", default="received")


class Printer(connector.Sink):
    def __init__(self, config: Config, task: connector.Task, assigned: connector.Positions) -> None:
        self.config = config
        self.lines: list[str] = []

    def put(self, records: list[connector.Record]) -> None:
        for record in records:
            try:
                text = None if record.value is None else record.value.decode()
            except UnicodeDecodeError:
                text = None
            if text is None:
                # The setting `errors.tolerance` decides whether the task fails or skips the record.
                record.reject("the value is not text")
            else:
                self.lines.append(f"{self.config.prefix} {record.offset}: {text}\n")

    def flush(self, force: bool) -> None:
        """The broker saves the offset only after this call, so no record is lost in the buffer."""
        print("".join(self.lines), end="")
        self.lines.clear()


Connector, Sink = connector.sink_connector(Printer, Config)
