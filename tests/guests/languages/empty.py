"""Keeps all records without the SDK and without reading one. What it costs, the bindings of componentize-py cost."""

from wit_world.exports.filter import Selection
from wit_world.imports import packed


class Lifecycle:
    def configure(self, setup):
        packed.declare()


class Filter:
    def filter(self, batch):
        return Selection(b"", [])
