"""Fetches five orders from a vendor, at the rate of the limit vendor."""
from urllib.request import urlopen

import tokenring

limiter = tokenring.Client(["http://127.0.0.1:8080"])

for order in range(1, 6):
    limiter.wait("vendor", "acme")
    with urlopen(f"https://vendor.example/orders/{order}") as response:
        print(response.status)
