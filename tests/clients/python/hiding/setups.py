"""Makes a setup from a seed: a subject, topic files with plugins, and the records, each of which is a case."""

import dataclasses
import json
import random

from avro_format import AvroSchema
from json_format import JsonSchema
from plugins import Chain, Message
from protobuf_format import ProtobufSchema
from schemas import AVRO, JSON, PROTOBUF, Subject
from values import Value, make_awkward, producers

CASES = 10
# What the reader gets: each value under its own schema, plain JSON, or another version.
OWN, PLAIN, OTHER = "own schema", "plain JSON", "other version"
ROUTES = {
    "produce": [OWN],
    "fetch": [OWN, PLAIN, PLAIN],
    "follow": [OWN, PLAIN, OTHER, OTHER, OTHER],
    "repartition": [OWN, PLAIN, OTHER],
}
# An aggregate that passes on every record, and so only puts an internal topic between two steps.
INTERNAL_TOPIC = {
    "use": "rate-limit",
    "stage": "follow",
    "state": "1MiB",
    "partitions": 1,
    "upstream-idle": "100ms",
    "config": {"records": 1000000, "per": "1s", "by": "partition"},
    "on-fault": "drop",
    "limits": {"time": "5s"},
}


@dataclasses.dataclass
class Case:
    number: int
    version: int
    value: Value
    payload: bytes = b""  # Without the id of the schema.


def toml(value):
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{json.dumps(key)} = {toml(it)}" for key, it in value.items()) + " }"
    return "[" + ", ".join(map(toml, value)) + "]" if isinstance(value, list) else json.dumps(value)


def table(name, keys):
    return "\n".join([name, *(f"{key} = {toml(it)}" for key, it in keys.items()), ""])


class Setup:
    def __init__(self, seed, java):
        self.seed, self.java, dice = seed, java, random.Random(seed)
        self.format = dice.choice([AVRO, AVRO, PROTOBUF, PROTOBUF, JSON])
        self.route = dice.choice(["produce"] * 3 + ["fetch"] * 4 + ["follow"] * 3 + ["repartition"] * 2)
        self.result = dice.choice(ROUTES[self.route])
        self.is_change_event = (self.route, self.result) == ("fetch", PLAIN) and dice.random() < 0.15
        self.subject = Subject(dice, self.format, self.is_change_event)
        self.source = f"in-{seed}"
        self.visible = self.source if self.route == "produce" else f"out-{seed}"
        # The last version may be registered after the files are applied.
        self.early_versions = max(1, len(self.subject.versions) - (dice.random() < 0.3))
        sources = producers(self.subject)
        self.schemas = [self.schema(it.version, it.wide) for it in sources]
        versions = [dice.randrange(len(sources)) for _ in range(CASES)]
        self.cases = [Case(at, version, sources[version].root(at)) for at, version in enumerate(versions)]
        self.chain = Chain(
            self.subject, [Message(it.number, it.value.clone()) for it in self.cases], self.schemas[0].is_removable
        )
        self.output = self.schema(self.subject.output_version()) if self.result == OTHER else None
        self.choose_plugins(dice)
        for case in self.cases:
            make_awkward(dice, case.value, self.format)
            case.payload = self.schemas[case.version].encode(case.value)
        self.ids, self.output_id = [], None

    def schema(self, version, wide=None):
        if self.format == PROTOBUF:
            return ProtobufSchema(version, wide and ProtobufSchema(wide))
        return AvroSchema(version, self.java) if self.format == AVRO else JsonSchema(version)

    def choose_plugins(self, dice):
        chain, must_fit = self.chain, self.result != PLAIN
        stage = "follow" if self.route == "repartition" else self.route
        if self.is_change_event:
            if dice.random() < 0.5:
                chain.add(stage, must_fit, [chain.by_tags])
            chain.add(stage, must_fit, [chain.unwrap])
        elif stage != "produce" and dice.random() < 0.15:
            chain.add("produce", True, chain.hiding())
        count = {"follow": 1, "repartition": dice.choice([2, 2, 3])}.get(self.route, dice.choice([1, 1, 2, 2, 3, 4]))
        for _ in range(count - 1):
            # Between two steps, a value that does not fit its schema becomes JSON and loses its tags. Only a move may cause that.
            fits = must_fit or (stage == "follow" and dice.random() < 0.7)
            chain.add(stage, fits, chain.between_steps() if stage == "follow" and not fits else None)
        choices = chain.hiding() if count > 1 and dice.random() < 0.5 else None
        if stage == "follow" and dice.random() < 0.25:
            choices = [chain.route, chain.dedupe, chain.mark] + [lambda: chain.rename_for(self.output)] * 5
        chain.add(stage, must_fit, choices)
        chain.finish()

    def changes_package(self):
        """The registry takes such a version of Protobuf only without a check of compatibility."""
        return self.format == PROTOBUF and len({it.namespace for it in self.subject.versions}) > 1

    def files(self):
        """Returns the topic files by their names."""
        typed = {"partitions": 1, "config": {"millrace.value.format": "registry"}}
        files = {self.source: table("[topic]", {"name": self.source} | typed)}
        if self.route != "produce":
            kind = {"kind": "view", "of": self.source} if self.route == "fetch" else {"partitions": 1}
            form = {PLAIN: "json", OTHER: "registry"}.get(self.result)
            config = {"config": {"millrace.value.format": form}} if form else {}
            files[self.visible] = table("[topic]", {"name": self.visible} | kind | config)
        for at, plugin in enumerate(self.chain.plugins):
            files[self.visible if plugin.stage == "fetch" else self.source] += table(
                "[[plugin]]", self.attachment(at, plugin)
            )
            if plugin.stage == "follow" and at < len(self.chain.plugins) - 1:
                files[self.source] += table("[[plugin]]", INTERNAL_TOPIC | {"name": f"after{at}"})
        return {f"{name}.toml": text for name, text in files.items()}

    def attachment(self, at, plugin):
        keys = {
            "use": plugin.name,
            "stage": plugin.stage,
            "config": plugin.config,
            "on-fault": "drop",
            "limits": {"time": "5s"},
        }
        if plugin.name == "encrypt-fields":
            keys["random"] = True
        if plugin.name == "dedupe":
            keys |= {"state": "1MiB", "upstream-idle": "100ms"}
        if plugin.stage == "follow":
            is_last = at == len(self.chain.plugins) - 1
            keys |= {"name": f"step{at}"} | ({"outputs": [self.visible]} if is_last else {})
            if plugin.name == "route-by-field":
                keys["config"] = plugin.config | {"routes": {"1": self.visible}, "otherwise": self.visible}
        return keys

    def topics(self):
        follows = [at for at, it in enumerate(self.chain.plugins) if it.stage == "follow"]
        readers = [f"after{at}" for at in follows[:-1]]
        readers += [f"step{at}" for at in follows[1:] if self.chain.plugins[at].name == "dedupe"]
        internal = [f"__repartition.{self.source}.to_{name}" for name in readers]
        return list(dict.fromkeys([self.source, *internal, self.visible]))

    def describe(self, case):
        lines = []
        for at, schema in enumerate(self.schemas):
            patterns = f", metadata.tags {json.dumps(schema.version.patterns)}" if schema.version.patterns else ""
            late = ", registered after the apply" if at >= self.early_versions else ""
            lines.append(f"version {at + 1} of {self.source}-value{patterns}{late}:\n{schema.text}")
        if self.output:
            lines.append(f"the only version of {self.visible}-value:\n{self.output.text}")
        lines += [text.rstrip() for text in self.files().values()]
        if case:
            shown = json.dumps(case.value.json(with_unseen=True))
            lines.append(f"record {case.number}, which names version {case.version + 1}:\n{shown}")
            lines += [f"its bytes after the id: {case.payload!r}"] * (self.format != JSON)
        return "\n".join(lines)
