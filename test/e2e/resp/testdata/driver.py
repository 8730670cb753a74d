"""The driver of libraries_current_test.go for redis-py."""

import json
import os
import sys
import time

import redis


def send(how, commands):
    if how == "call":
        return [client.execute_command(*words) for words in commands]
    pipeline = client.pipeline(transaction=how == "transaction")
    for words in commands:
        pipeline.execute_command(*words)
    return pipeline.execute()


host, port, mode = sys.argv[1:]
if mode == "standalone":
    client = redis.Redis(host, int(port), password=os.environ["TOKEN"])
else:
    client = redis.RedisCluster(host, int(port))
reloaded = time.monotonic()
for line in sys.stdin:
    how, *commands = line.split(",")
    try:
        if mode == "reloading" and time.monotonic() - reloaded > 1:
            client.nodes_manager.initialize()
            reloaded = time.monotonic()
        replies = send(how, map(str.split, commands))
        print(json.dumps(replies, default=bytes.decode), flush=True)
    except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
        print("error", error, flush=True)
