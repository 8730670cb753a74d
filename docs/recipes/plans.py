"""Chooses the check for a request: by customer for a known API key, and otherwise by IP address."""
from typing import NamedTuple

from tokenring import Check


class Customer(NamedTuple):
    name: str
    plan: str
    billing_day: int


LIMITS = ["per-second", "monthly"]
CUSTOMERS = {"secret-1": Customer("acme", "pro", billing_day=17)}  # look them up in your database


def check_for(api_key: str) -> Check:
    customer = CUSTOMERS.get(api_key)
    if customer is None:
        return Check(LIMITS)
    return Check(LIMITS, customer.name, plan=customer.plan, anchor_day=customer.billing_day)
