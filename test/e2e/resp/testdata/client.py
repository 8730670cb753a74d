import sys

import redis


def throttle(client, key):
    return client.execute_command("CL.THROTTLE", f"python-{key}", 15, 30, 60)


address = {"host": sys.argv[1], "port": int(sys.argv[2])}
plain, cluster = redis.Redis(**address), redis.RedisCluster(**address)
print(*throttle(plain, "plain"), sep=",")
print(*throttle(plain.pipeline(), "multi").execute()[0], sep=",")
for i in range(10):
    print(*throttle(cluster, i), sep=",")
