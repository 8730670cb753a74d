"""Finds the address of a client behind trusted proxies, by the rules of a node (package identity)."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Sequence
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network

from ._errors import log

Address = IPv4Address | IPv6Address

_WITH_PORT = re.compile(r"(?:\[(?P<v6>.*:.*)\]|(?P<v4>[^:]*))(?::[0-9]*)?|(?P<bare>.*):[0-9]+", re.DOTALL)
_TOKEN = re.compile(r'"(?:\\.|[^"\\])*"|.', re.DOTALL)  # a quoted string, or one character


class Proxies:
    def __init__(self, trusted: str | Sequence[str], header: str) -> None:
        entries = [entry.strip() for one in ([trusted] if isinstance(trusted, str) else trusted) for entry in str(one).split(",")]
        self._networks = [_network(entry) for entry in entries if entry]
        self.header = header.lower()
        self._advised = False
        if any(network.prefixlen == 0 for network in self._networks):
            log.warning("trusted_proxies trusts everybody, so a client can choose its own address: name only your proxies")
        elif _server_trusts_everybody():
            log.warning("the server trusts everybody as a proxy (forwarded-allow-ips is *), so a client can choose its own address: "
                        "name only your proxies")

    def _trusts(self, address: Address) -> bool:
        return any(address in network for network in self._networks)

    def key(self, peer: str, forwarded: str) -> str:
        """Returns the client's address as a key: an IPv6 address stands for its /64 network.

        peer is the other end of the connection, and forwarded the value of the header.
        """
        if not forwarded and ":" not in peer and peer:  # the usual case needs no parsing
            return peer
        # A server that has read the peer from a header leaves its port on. A Unix socket is on this machine.
        client = _entry(peer) if peer else IPv4Address("127.0.0.1")
        if client is None:
            return peer
        if forwarded and not self._networks and not self._advised and str(client) not in forwarded:  # else the server has applied it
            self._advised = True
            log.warning("a request from %s has the header %s, which is ignored: if that is your proxy, name it in trusted_proxies, "
                        "or all its clients share one bucket", client, self.header)
        if forwarded and self._trusts(client):
            for entry in reversed(_forwarded_nodes(forwarded) if self.header == "forwarded" else forwarded.split(",")):
                if not (entry := entry.strip(" \t\"'")):
                    continue
                if (named := _entry(entry)) is None:
                    break  # the proxy that wrote it counts as the client
                client = named
                if not self._trusts(client):
                    break
        return str(client if isinstance(client, IPv4Address) else IPv6Network((int(client), 64), strict=False))


def _server_trusts_everybody() -> bool:
    """Whether uvicorn replaces the peer with the first entry of X-Forwarded-For, which the client writes."""
    flag = re.search(r"--forwarded-allow-ips[= ](\S+)", " ".join(sys.argv))
    setting = flag[1] if flag else os.environ.get("FORWARDED_ALLOW_IPS", "")
    return "uvicorn" in sys.modules and "*" in setting


def _network(text: str) -> IPv4Network | IPv6Network:
    problem = ValueError(f"trusted_proxies: {text!r} is not a network: expected IP addresses or networks such as 10.0.0.0/8")
    try:
        network = ip_network(text, strict=False)
    except ValueError:
        raise problem from None
    if (named := _address(text.partition("/")[0])) is None or named.version == network.version:
        return network
    if network.prefixlen < 96:  # an IPv4-mapped address
        raise problem
    return IPv4Network((int(named), network.prefixlen - 96), strict=False)


def _address(text: str) -> Address | None:
    text, percent, zone = text.partition("%")
    try:
        address = ip_address(text)
    except ValueError:
        return None
    if isinstance(address, IPv4Address):
        return None if percent else address
    return None if percent and not zone else address.ipv4_mapped or address


def _entry(text: str) -> Address | None:
    """Reads an address as proxies write it: alone, in brackets, or with a port."""
    if address := _address(text):
        return address
    match = _WITH_PORT.fullmatch(text)
    return _address(match["v6"] or match["v4"] or match["bare"] or "") if match else None


def _split(text: str, separator: str) -> list[str]:
    """Splits outside of quotes."""
    parts = [""]
    for token in _TOKEN.findall(text):
        if token == separator:
            parts.append("")
        else:
            parts[-1] += token
    return parts


def _forwarded_nodes(value: str) -> list[str]:
    """Returns the parameter `for` of each element of a Forwarded header (RFC 7239)."""
    if any(token[0] == '"' for token in _TOKEN.finditer(value)):
        return ["an open quote"]  # with which a client could hide what the proxies append
    nodes = []
    for element in _split(value, ","):
        node = "-" if element.strip() else ""
        for name, equals, text in (pair.partition("=") for pair in _split(element, ";")):
            if equals and name.strip().lower() == "for":
                node = text
        nodes.append(node)
    return nodes
