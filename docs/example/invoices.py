"""Makes a customer's invoice from the usage report of the admin API."""
import json
from datetime import datetime, timezone
from http.client import HTTPException
from typing import TypedDict
from urllib.parse import urlencode
from urllib.request import ProxyHandler, build_opener

from plans import Customer

REPORT = "http://127.0.0.1:8082/v1/usage/monthly"  # from another host than a node, send a token with the read permission
CENTS_PER_REQUEST = {"": 0, "pro": 2, "unlimited": 1}  # by plan; the free plan has no name
BILLING_BEGAN = datetime.now(timezone.utc)  # the example's cluster is always new; in production, this must be a fixed time

http = build_opener(ProxyHandler({}))  # ignores $http_proxy, since the nodes are internal


class Usage(TypedDict):
    used: int
    plan: str
    period_start: str
    period_end: str


class Unavailable(Exception):
    """The usage is not known for certain, so an invoice could be wrong."""


def read_usage(customer: Customer, period: str) -> Usage | None:
    """Returns the customer's row in the report of the "current" or the "previous" period, if it has one."""
    rows: list[Usage] = []
    cursor = ""
    while True:  # the row can be on any page, and only the last page shows that the report is complete
        query = urlencode({"key": customer.name, "period": period, "cursor": cursor})
        try:
            with http.open(f"{REPORT}?{query}", timeout=30) as response:
                page = json.load(response)
        except (OSError, HTTPException) as error:
            raise Unavailable(f"the usage report cannot be read: {error}") from error
        if not page["complete"]:
            reasons = {gap["reason"] for gap in page["incomplete"]}
            raise Unavailable("the usage report is incomplete: " + ", ".join(sorted(reasons)))
        since = page.get("counted_since")  # a cluster that has lost all its data looks new, and calls its reports complete
        if not since or datetime.strptime(since, "%Y-%m-%dT%H:%M:%S%z") > BILLING_BEGAN:
            raise Unavailable("the cluster's records do not reach back to the start of billing")
        rows += page["usage"]
        cursor = page["next_cursor"]
        if not cursor:
            return rows[0] if rows else None


def invoice_for(customer: Customer, usage: Usage) -> dict[str, str | int]:
    """Prices all requests by the plan of the period's last one. To prorate a change of plan, record its date yourself."""
    return {
        "customer": customer.name,
        "period_start": usage["period_start"],
        "period_end": usage["period_end"],
        "requests": usage["used"],
        "amount_cents": usage["used"] * CENTS_PER_REQUEST[usage["plan"]],
    }
