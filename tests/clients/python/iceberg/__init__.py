"""Tests of Iceberg tables. See README.md."""
