"""Spark in local mode, on loopback. Only the campaign installs it."""

import importlib
import os
from pathlib import Path
from typing import Any, Self

from .readers import Table


class Spark:
    def __init__(self, runtime: Path, home: Path) -> None:
        os.environ["SPARK_LOCAL_IP"] = "127.0.0.1"
        settings = {
            "spark.master": "local[1]",
            "spark.driver.host": "127.0.0.1",
            "spark.driver.memory": "2g",
            "spark.driver.extraClassPath": str(runtime.resolve()),
            "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1 -XX:ReservedCodeCacheSize=256m -XX:+UseSerialGC",
            "spark.local.dir": str(home / "spark"),
            "spark.log.level": "FATAL",
            "spark.ui.enabled": "false",
            "spark.ui.showConsoleProgress": "false",
            "spark.sql.warehouse.dir": str(home / "spark-warehouse"),
            "spark.sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
            "spark.sql.session.timeZone": "UTC",
            "spark.sql.shuffle.partitions": "1",
        }
        self.session = importlib.import_module("pyspark.sql").SparkSession.builder.config(map=settings).getOrCreate()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.session.stop()

    def catalog(self, table: Table) -> str:
        """Attaches the REST catalog of a table, and returns its name."""
        name = "lake" + "".join(filter(str.isdigit, table.properties["uri"]))
        self.session.conf.set(f"spark.sql.catalog.{name}", "org.apache.iceberg.spark.SparkCatalog")
        for key, value in (table.properties | {"type": "rest", "cache-enabled": "false"}).items():
            self.session.conf.set(f"spark.sql.catalog.{name}.{key}", value)
        return name

    def select(self, table: Table, columns: str = "*", condition: str = "true") -> Any:
        """Returns a table of Arrow."""
        return self.session.sql(f"SELECT {columns} FROM {self.catalog(table)}.{table.name} WHERE {condition}").toArrow()

    def maintain(self, table: Table) -> None:
        """Rewrites the delete files, the data files and the manifests, and expires all other snapshots."""
        call, everything = f"CALL {self.catalog(table)}.system", "options => map('rewrite-all', 'true')"
        self.session.sql(f"{call}.rewrite_position_delete_files(table => '{table.name}', {everything})")
        rewritten = self.session.sql(f"{call}.rewrite_data_files(table => '{table.name}', {everything})").first()
        assert rewritten.rewritten_data_files_count > 0, f"Spark has rewritten no file of {table.name}"
        self.session.sql(f"{call}.rewrite_manifests('{table.name}')")
        self.session.sql(f"{call}.expire_snapshots('{table.name}', TIMESTAMP '9999-01-01')")
