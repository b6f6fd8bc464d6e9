"""Sends the same requests to clusters of Apache Kafka and of millrace, and compares whole responses."""
