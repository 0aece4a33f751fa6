"""Compares Millrace with Apache Kafka, with an earlier build, and with what the kernel alone costs."""
