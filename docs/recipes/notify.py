"""Emails customers who cross a threshold of the limit monthly. Run it every minute.

It remembers its place in the feed. If the mail server fails, the next run tries again. On another host than a node, send a token
with the read permission.
"""
import json
import shelve
import smtplib
import sys
from email.message import EmailMessage
from urllib.parse import urlencode
from urllib.request import urlopen

ADDRESSES = {"acme": "billing@acme.example"}  # look them up in your database


def send(event: dict[str, str]) -> None:
    mail = EmailMessage()
    mail["From"], mail["To"] = "quota@example.com", ADDRESSES[event["key"]]
    mail["Subject"] = f"You have reached {event['percent']}% of your quota"
    mail.set_content(f"You have used {event['used']} of {event['quota']} requests.")
    try:
        with smtplib.SMTP("127.0.0.1:25", timeout=30) as server:
            server.send_message(mail)
    except smtplib.SMTPRecipientsRefused as error:  # must not hold up the other customers
        print("no notice was sent:", error, file=sys.stderr)


with shelve.open("notify.state") as state:
    more, complete = True, True
    while more:
        query = {"limit": "monthly", "type": "threshold", "cursor": state.get("cursor", "")}
        with urlopen("http://127.0.0.1:8082/v1/events?" + urlencode(query), timeout=30) as response:
            page = json.load(response)
        for event in page["events"]:
            notice = f"{event['period']} {event['percent']} {event['quota']} {event['key']}"
            if event["key"] in ADDRESSES and notice not in state:
                send(event)
                state[notice] = True
        for gap in page["gaps"]:
            print("notices may be missing:", gap["message"], file=sys.stderr)
        state["cursor"], more, complete = page["next_cursor"], page["more"], complete and page["complete"]
sys.exit(0 if complete else 2)
