"""Runs queries on one cluster. Besides their results, it checks their late records and their floors."""

import collections
import time
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Message, TopicPartition

from batch import Batch, is_about
from cases import Case
from harness.cluster import Cluster
from harness.waiting import PATIENCE
from inputs import ROUNDS
from query_cases import Place, QueryCase
from query_inputs import END, MINUTE, Mode

# Longer than the default of `upstream-idle`, so that the steps take their partitions for idle.
PAUSE = 2.5
# A floor stays this far behind the stream time.
MARGIN = 15 * MINUTE
# The seconds for which a halt may stay listed after its state has got more room.
STALE_HALT = 5
MAX_STATE_KIB = 1024


def late_topic(case: Case) -> str:
    return f"__late.{case.output.name}.query"


def place_of(letter: Message) -> Place | None:
    """Returns the record of a source that a dead letter names."""
    headers = {name: value.decode() for name, value in letter.headers() or [] if value}
    if "millrace.source" not in headers:
        return None
    topic, position = headers["millrace.source"].split()
    return Place(topic, *map(int, position.split(":")))


class QueryBatch(Batch):
    # Most cases have no markers, so the second kill meets their last records.
    KILL_ROUNDS = (1, ROUNDS - 1)
    OUTAGE = PAUSE

    def __init__(self, cluster: Cluster, cases: list[QueryCase], patience: float) -> None:
        super().__init__(cluster, list(cases), patience)
        self.queries = {late_topic(case): case for case in cases}
        # The dead letters of the topics that are read, and the cases that have got some since their last computation.
        self.letters: dict[str, list[Place | None]] = {}
        self.outdated: set[str] = set()
        self.raised_at = collections.defaultdict[int, float](float)
        self.sent_at = 0.0

    def run(self, *, kills: bool) -> None:
        super().run(kills=kills)
        topics = self.producer.list_topics(timeout=PATIENCE).topics
        for name, case in self.queries.items():
            if case.seed in self.failures:
                continue
            if case.mode != Mode.TINY_STATE and name in topics:
                self.failures[case.seed] = "it has late records"
            elif case.mode == Mode.TINY_STATE and (reason := self.check_floor(case)):
                self.failures[case.seed] = reason

    def send(self, cases: list[Case], number: int) -> None:
        # The topics and partitions that are written last follow a pause. A busy cluster has already taken that long.
        if number == ROUNDS - 1 and any(case.is_live for case in cases):
            time.sleep(max(self.sent_at + PAUSE - time.monotonic(), 0))
        super().send(cases, number)
        self.sent_at = time.monotonic()

    def take(self, message: Message) -> None:
        if (topic := str(message.topic())) in self.letters:
            self.letters[topic].append(place_of(message))
            self.outdated.add(topic)
        else:
            super().take(message)

    def react(self, problems: list[dict[str, Any]]) -> None:
        """Does what the problems ask of a user: reads the late records, and gives a full state more room."""
        for problem in problems:
            for name, case in self.queries.items():
                if not is_about(case, problem["subject"]) or case.seed in self.failures:
                    continue
                if problem["code"] == "records-late" and case.mode != Mode.TINY_STATE:
                    self.failures[case.seed] = f"it has late records\n{self.differences(case)}"
                elif problem["code"] == "records-late" and name not in self.letters:
                    self.letters[name] = []
                    self.consumer.incremental_assign([TopicPartition(name, 0, OFFSET_BEGINNING)])
                elif "raise `state`" in problem["cause"] and case.mode == Mode.TINY_STATE:
                    self.raise_state(case)

    def raise_state(self, case: QueryCase) -> None:
        """A state must hold all entries that are less than the margin behind the slowest partition."""
        kib = 2 * int(case.settings["state"].strip("'KiB"))
        if kib <= MAX_STATE_KIB and time.monotonic() > self.raised_at[case.seed] + STALE_HALT:
            case.settings["state"] = f"'{kib}KiB'"
            self.attach([case])
            self.raised_at[case.seed] = time.monotonic()
            self.counts["raised states"] += 1

    def is_decided(self, case: Case) -> bool:
        if (name := late_topic(case)) in self.outdated and self.has_no_lag(case):
            self.outdated.remove(name)
            self.queries[name].late = set(filter(None, self.letters[name]))
            self.queries[name].compute()
        return name not in self.outdated and super().is_decided(case)

    def check_floor(self, case: QueryCase) -> str | None:
        """Returns what is wrong with the floor of a case, or with the records that it has made late."""
        letters = self.letters.get(late_topic(case), [])
        if None in letters or len(set(letters)) < len(letters):
            return f"a dead letter does not name its record, or names that of another: {letters}"
        floors = self.cluster.request("GET", f"/v1/topics/{case.output.name}").get("floors", {})
        floor = max(floors.values(), default=0)
        times = {place: time_ms for source in case.sources for place, time_ms in source.times().items()}
        latest = max(time_ms for time_ms in times.values() if time_ms < END)
        if floor > latest - MARGIN:
            return f"its floors {floors} are less than 15 minutes behind {latest}, its latest time in the past"
        # A record is late if it needs a row behind the floor, and it needs none that is further back than its reach.
        if above := {place: times[place] for place in case.late if times[place] - case.query.reach >= floor}:
            return f"records are late although they are above the floors {floors}: {above}"
        self.counts.update({"risen floors": bool(floors), "late records": len(letters)})
        return None
