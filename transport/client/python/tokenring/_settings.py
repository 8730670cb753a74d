"""The arguments of a client."""

from __future__ import annotations

import re
import ssl
from collections.abc import Sequence
from typing import Literal

from ._errors import duration
from ._nodes import default_tls, parse_urls

Policy = Literal["allow", "deny", "raise"]


class Settings:
    def __init__(self, urls: str | Sequence[str], token: str | None, timeout: float, on_failure: Policy, tls: ssl.SSLContext | None) -> None:
        if not 0 < duration("timeout", timeout) <= 3600:
            raise ValueError(f"timeout: is {timeout}: expected more than 0 and at most 3600 seconds")
        if on_failure not in ("allow", "deny", "raise"):
            raise ValueError(f'on_failure: is {on_failure!r}: expected "allow", "deny" or "raise"')
        self.urls = parse_urls(urls)
        self.timeout, self.on_failure = timeout, on_failure
        self.tls = tls or (default_tls() if any(url.secure for url in self.urls) else None)
        self.headers = "Content-Type: application/json\r\nUser-Agent: tokenring-python\r\n"
        if token:
            if not isinstance(token, str) or not re.fullmatch("[ -~]+", token.strip()):
                raise ValueError("token: expected a string of printable ASCII characters")
            self.headers += f"Authorization: Bearer {token.strip()}\r\n"  # as read from a file
