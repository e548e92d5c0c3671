"""Runs librdkafka's mock cluster with one broker, and prints its address.

Each input line is a JSON array with the name and arguments of an rd_kafka_mock_* function. An empty line confirms it.
"""
import ctypes
import json
import os
import sys

kafka = ctypes.CDLL(os.environ.get("KALAMDB_KAFKA_LIBRARY") or "librdkafka.so.1")
kafka.rd_kafka_new.restype = kafka.rd_kafka_mock_cluster_new.restype = ctypes.c_void_p
kafka.rd_kafka_mock_cluster_bootstraps.restype = ctypes.c_char_p
client = ctypes.c_void_p(kafka.rd_kafka_new(0, None, None, ctypes.c_size_t(0)))
cluster = ctypes.c_void_p(kafka.rd_kafka_mock_cluster_new(client, 1))
print(kafka.rd_kafka_mock_cluster_bootstraps(cluster).decode(), flush=True)
for line in sys.stdin:
    name, *values = json.loads(line)
    arguments = [value.encode() if isinstance(value, str) else ctypes.c_long(value) for value in values]
    kafka["rd_kafka_mock_" + name](cluster, *arguments)
    print(flush=True)
os._exit(0)
