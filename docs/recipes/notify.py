"""Emails the customers who have used 80 % of the quota monthly, once per period. Run it every minute.

It exits with 1 if a message has failed, and with 2 if the report was incomplete. A later run makes up for both. On another host than
a node, send a token with the read permission.
"""
import fcntl
import hashlib
import json
import math
import shelve
import smtplib
import sys
import time
from contextlib import closing
from email.message import EmailMessage
from urllib.parse import urlencode
from urllib.request import urlopen

PERCENT = 80
FORGET_BELOW = 60  # percent; after a reset, or a large refund or upgrade, the customer can get another email
ADDRESSES = {"acme": "billing@acme.example"}  # by key; look them up in your database
BY_DIGEST = {"sha256:" + hashlib.sha256(key.encode()).hexdigest(): address for key, address in ADDRESSES.items()}  # for a secret limit


def send(address: str, used: int, quota: int) -> float:
    """Returns the Unix time at which to send the message again."""
    try:
        mail = EmailMessage()
        mail["From"], mail["To"] = "quota@example.com", address
        mail["Subject"] = f"You have reached {PERCENT}% of your quota"
        mail.set_content(f"You have used {used} of {quota} requests.")
        with closing(smtplib.SMTP("127.0.0.1:25", timeout=30)) as server:
            server.send_message(mail)
        return math.inf
    except (OSError, ValueError) as error:  # must not hold up the other customers
        print(f"no notice was sent to {address!r}: {error}", file=sys.stderr)
        if isinstance(error, smtplib.SMTPRecipientsRefused):
            refused = all(code >= 500 for code, _ in error.recipients.values())
        else:
            refused = isinstance(error, smtplib.SMTPDataError) and error.smtp_code >= 500
        return time.time() + 24 * 3600 if refused else 0


lock = open("notify.lock", "w")
fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)  # fails while the last run goes on
failed, cursor, listed = False, "", set()
with shelve.open("notices.state") as notices:  # of each, the usage in the email and when to send it again
    while True:
        query = urlencode({"above": FORGET_BELOW, "cursor": cursor})
        with urlopen("http://127.0.0.1:8082/v1/usage/monthly?" + query, timeout=30) as response:
            page = json.load(response)
        for row in page["usage"]:
            name, used, quota = f"{row['period_end']} {row['key']}", row["used"], row["quota"]
            listed.add(name)
            address = ADDRESSES.get(row["key"]) or BY_DIGEST.get(row["key"])
            if not address or used * 100 < quota * PERCENT:
                continue
            mailed, due = notices.get(name, (0, 0))
            if due <= time.time() or mailed * 100 < quota * FORGET_BELOW:
                due = send(address, used, quota)
                failed = failed or due != math.inf
                notices[name] = used, due
                notices.sync()
        cursor = page["next_cursor"]
        if not cursor:
            break
    if page["complete"]:
        for name in set(notices) - listed:
            del notices[name]
for gap in page.get("incomplete", []):
    print("customers may be missing:", gap["message"], file=sys.stderr)
sys.exit(1 if failed else 0 if page["complete"] else 2)
