"""`sql`: a query beside the built-in plugin that does the same, on one broker."""

from dataclasses import dataclass
from functools import partial

from ..metrics import MILLION
from ..products import Millrace
from ..programs import Failure, Report, check_count
from ..queries import PARTITIONS, Service, client_of, create, idleness, last_commit
from ..run import Run

RECORDS = 4_000_000

AT_PRODUCE = {
    "filter-produce": 'use = "filter-fields"\nconfig = { where = "odd == true" }',
    "where-produce": 'query = "SELECT * WHERE odd = true"',
}
AT_FOLLOW = {
    "filter-follow": """use = "filter-fields"\nconfig = { where = "region == 'eu'" }""",
    "where-follow": '''query = "SELECT * WHERE region = 'eu'"''',
    "count-by-window": 'use = "count-by-window"\nstate = "64MiB"\nconfig.window = { tumbling = "10s", grace = "1s" }',
}
GROUP_BY = """
SELECT _key, window_start, window_end, count(*) AS count
FROM TUMBLE(clicks, INTERVAL '10' SECOND) GROUP BY _key, window_start, window_end
"""


def topic_file(name: str, query: str | None = None) -> str:
    definition = f'query = """{query}"""\n' if query else ""
    return f'[topic]\nname = "{name}"\npartitions = {PARTITIONS}\n{definition}[topic.config]\n"retention.ms" = -1\n'


def measure(run: Run, broker: Millrace) -> None:
    with broker.fresh():
        broker.start()
        with client_of(run, broker) as client:
            backlog = Backlog(run, broker, client)
            backlog.prepare()
            for _ in run.rounds("sql"):
                for name in run.in_turn(list(AT_PRODUCE)):
                    run.attempt(name, broker.name, partial(at_produce, run, broker), name)
                backlog.compare(["filter-follow", "where-follow"], None)
                # The two spell the bounds of a window differently.
                backlog.compare(["count-by-window", "group-by-window"], "count")


def at_produce(run: Run, broker: Millrace, name: str) -> None:
    topic, records, level = f"{name}-{run.round}", run.scaled(RECORDS), broker.disk()
    broker.apply(f'{topic_file(topic)}[[plugin]]\nstage = "produce"\n{AT_PRODUCE[name]}\n')
    report = broker.measure(name, "fill", "--topic", topic, "--records", records, "--batch-records", 500)
    check_count(broker.load("consume", "--topic", topic), records // 2)
    broker.delete(topic, level)
    run.record(name, broker.name, report, cpu_mrec=report["cpu_s"] / records * MILLION)


@dataclass
class Backlog:
    """The topic `clicks`. Each measurement adds a reader, which stays and is idle afterwards."""

    run: Run
    broker: Millrace
    client: Service
    plugins: str = ""

    def prepare(self) -> None:
        """Fills the topic, after the first readers have made the broker compile the plugins."""
        create(self.broker, "clicks")
        for name in [*AT_FOLLOW, "group-by-window"]:
            self.broker.apply(self.add_reader(name, f"{name}-warm"))
        self.client.ask(fill="clicks", count=self.run.scaled(RECORDS), seed=self.run.seed)

    def add_reader(self, name: str, output: str) -> str:
        """Returns the topic file that starts the reader."""
        create(self.broker, output)
        if name not in AT_FOLLOW:
            return topic_file(output, GROUP_BY) + '[query]\ngrace = "1s"\n'
        self.plugins += f'[[plugin]]\nname = "{output}"\nstage = "follow"\noutputs = ["{output}"]\n{AT_FOLLOW[name]}\n'
        return topic_file("clicks") + self.plugins

    def compare(self, names: list[str], column: str | None) -> None:
        first, second = (self.measure(name, column) for name in self.run.in_turn(names))
        if first != second or not first["rows"]:
            raise Failure(f"the results of {' and '.join(names)} differ or are empty: {first} and {second}")

    def measure(self, name: str, column: str | None) -> Report:
        output = f"{name}-{self.run.round}"
        file = self.add_reader(name, output)
        self.broker.settle()
        with self.broker.metered(name) as usage:
            self.broker.submit(file)
            last_commit(self.client, output, idleness(self.broker))
        results = self.client.ask(read=output, column=column)
        self.run.record(name, self.broker.name, results, cpu_mrec=usage.cpu_s / self.run.scaled(RECORDS) * MILLION)
        return results
