"""Sends CL.THROTTLE for each key on standard input, and prints 1 if it is denied, 0 if it is allowed, or the error."""

import logging
import sys
import time

import redis


def connect():
    return redis.RedisCluster(startup_nodes=[redis.cluster.ClusterNode(*addr.split(":")) for addr in sys.argv[1:]])


logging.disable()
limiter, reloaded = connect(), time.monotonic()
for line in sys.stdin:
    try:
        if time.monotonic() - reloaded > 1:
            limiter.nodes_manager.initialize()
            reloaded = time.monotonic()
        print(limiter.execute_command("CL.THROTTLE", line.strip(), 19, 1, 3600)[0], flush=True)
    except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
        print(repr(error), flush=True)
        limiter = connect()  # version 4.3.4 cannot reload its map after a connection has failed
