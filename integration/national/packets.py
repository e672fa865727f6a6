"""Simulated packets and a FlowSpec matcher. The packets are only described in flow records, and never sent."""
import functools
import ipaddress
import operator
import random
import re
from typing import Callable, NamedTuple

RANDOM = random.Random(7)
TCP, UDP = 6, 17
SYN, PSH, ACK = 2, 8, 16
FIRST, MIDDLE, LAST = 4, 2, 10  # These are the FlowSpec bits of each kind of fragment (RFC 8955 section 4.2.2.12).
MTU, IPV4_HEADER, IPV6_HEADER = 1500, 20, 40


class Packet(NamedTuple):
    """The header fields of a packet. The length is that of the IP packet."""

    src: bytes
    dst: bytes
    proto: int
    sport: int
    dport: int
    flags: int
    length: int
    fragment: int = 0

    @property
    def has_ports(self) -> bool:
        return self.proto in (TCP, UDP) and self.fragment in (0, FIRST)


# A Generator returns a random packet to the given address.
Generator = Callable[[bytes], Packet]


def source(n: int, dst: bytes) -> bytes:
    """Returns the address of the n-th sender. Hashing spreads the senders over 10.0.0.0/8 and 100.64.0.0/10, or over 3fff::/20."""
    digest = (n + 1) * 0x9E3779B97F4A7C15 % 2**64
    if len(dst) == 16:
        return (0x3FFF << 48 | digest >> 20).to_bytes(8) + digest.to_bytes(8)
    address = (10 << 24 | digest >> 40) if n % 5 else (100 << 24 | 64 << 16 | digest >> 42)
    return address.to_bytes(4)


def sent(n: int, dst: bytes, proto: int, sport: int, dport: int, flags: int, length: int, fragment: int = 0) -> Packet:
    """Returns a packet from the n-th sender. The length is given for IPv4, and grows by the longer header for IPv6."""
    length = min(MTU, length + (IPV6_HEADER - IPV4_HEADER) * (len(dst) == 16))
    return Packet(source(n, dst), dst, proto, sport, dport, flags, length, fragment)


def random_port() -> int:
    return RANDOM.randrange(1024, 65536)


def connection_port(n: int) -> int:
    """Returns the fixed ephemeral port of the n-th connection."""
    return 32768 + n * 7919 % 28000


def web_request(dst: bytes) -> Packet:
    n, kind = RANDOM.randrange(3000), RANDOM.random()
    if kind < 0.08:
        flags, length = SYN, RANDOM.choice([52, 60, 60, 64])
    elif kind < 0.7:
        flags, length = ACK, RANDOM.choice([40, 52, 52])
    else:
        flags, length = ACK | PSH, RANDOM.randrange(90, 1400)
    return sent(n, dst, TCP, connection_port(n), 443, flags, length)


def tcp_download(dst: bytes) -> Packet:
    n = RANDOM.randrange(40)
    return sent(5000 + n, dst, TCP, 443, connection_port(n), ACK | PSH * (RANDOM.random() < 0.1), 1500)


def quic_download(dst: bytes) -> Packet:
    n = RANDOM.randrange(30)
    return sent(6000 + n, dst, UDP, 443, connection_port(n), 0, RANDOM.choice([1278, 1278, 1278, 80]))


def dns_answer(dst: bytes) -> Packet:
    return sent(7000 + RANDOM.randrange(200), dst, UDP, 53, random_port(), 0, RANDOM.randrange(80, 420))


def handshake(dst: bytes) -> Packet:
    """Returns a web server's SYN-ACK to a real client, which has asked for the usual TCP options."""
    port, length = RANDOM.choice([443] * 9 + [80]), RANDOM.choice([52, 60])
    return sent(8000 + RANDOM.randrange(500), dst, TCP, port, random_port(), SYN | ACK, length)


def cdn_download(proto: int, connections: int) -> Generator:
    """Returns a generator of downloads from 120 servers in four /24s, with this many connections for each client address."""

    def generate(dst: bytes) -> Packet:
        n = int.from_bytes(dst[-3:]) * connections + RANDOM.randrange(connections)
        server = n * 7919 % 120
        flags, length = (ACK | PSH * (RANDOM.random() < 0.1), 1500) if proto == TCP else (0, 1378)
        src = bytes([10, 40 + 50 * (server % 4), 7, 10 + server // 4])
        return Packet(src, dst, proto, 443, connection_port(n), flags, length)

    return generate


def spoofed_udp(dst: bytes) -> Packet:
    return sent(100000 + RANDOM.randrange(10**7), dst, UDP, random_port(), random_port(), 0, 1028)


def reflected_syn_ack(dst: bytes) -> Packet:
    """Returns a SYN-ACK from one of 50,000 web servers. The forged SYN had no options, so the answer has at most the MSS."""
    n = RANDOM.randrange(50000)
    return sent(20_000_000 + n, dst, TCP, 443 if n % 3 else 80, random_port(), SYN | ACK, 44 if n % 10 else 40)


def reflection(port: int, shortest: int, longest: int) -> Generator:
    """Returns a generator of answers from 4,000 reflectors."""
    return lambda dst: sent(
        port * 4000 + RANDOM.randrange(4000), dst, UDP, port, random_port(), 0, RANDOM.randint(shortest, longest)
    )


def fragmented_reflection(port: int, shortest: int, longest: int) -> Generator:
    """Returns a generator of IPv4 fragments from 4,000 reflectors. Each reflector's answer has a fixed size between the bounds."""

    def generate(dst: bytes) -> Packet:
        n = RANDOM.randrange(4000)
        full, rest = divmod(shortest + n * 7919 % (longest - shortest) - 1, MTU - IPV4_HEADER)
        index = RANDOM.randint(0, full)
        if index == 0:
            return sent(port * 4000 + n, dst, UDP, port, random_port(), 0, MTU, FIRST)
        length, fragment = (MTU, MIDDLE) if index < full else (IPV4_HEADER + rest + 1, LAST)
        return sent(port * 4000 + n, dst, UDP, 0, 0, 0, length, fragment)

    return generate


OPERATORS = {
    "": operator.eq,
    "=": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    ">": operator.gt,
    "<=": operator.le,
    ">=": operator.ge,
}
TCP_FLAGS = {
    "fin": 1,
    "syn": 2,
    "rst": 4,
    "psh": 8,
    "push": 8,
    "ack": 16,
    "urg": 32,
    "urgent": 32,
    "ece": 64,
    "cwr": 128,
}
FRAGMENT_BITS = {"dont-fragment": 1, "is-fragment": 2, "first-fragment": 4, "last-fragment": 8}
PROTOCOLS = {"icmp": "1", "tcp": "6", "udp": "17", "gre": "47", "esp": "50", "icmpv6": "58"}

# Each component reads one field of a packet. None means that the packet lacks the field, and then it does not match.
FIELDS: dict[str, Callable[[Packet], int | None]] = {
    "proto": lambda packet: packet.proto,
    "sport": lambda packet: packet.sport if packet.has_ports else None,
    "dport": lambda packet: packet.dport if packet.has_ports else None,
    "len": lambda packet: packet.length,
    "frag": lambda packet: packet.fragment,
    "tcp-flags": lambda packet: packet.flags if packet.proto == TCP else None,
    "icmp-type": lambda packet: None,
    "icmp-code": lambda packet: None,
}


def bitmask(term: str) -> tuple[bool, bool, int]:
    """Returns whether a term for flags or fragments is negated, whether one of its bits suffices, and its bits."""
    negated, any_bit, names = re.fullmatch(r"(!?)(any:)?(.*)", term).groups()
    mask = sum((TCP_FLAGS | FRAGMENT_BITS).get(name) or int(name, 0) for name in names.split("+"))
    return bool(negated), bool(any_bit), mask


def satisfies(component: str, term: str, value: int) -> bool:
    """Reports whether a header field's value satisfies one term of a FlowSpec component."""
    if component in ("tcp-flags", "frag"):
        negated, any_bit, mask = bitmask(term)
        return bool(value & mask if any_bit else value & mask == mask) != negated
    term = PROTOCOLS.get(term, term)
    if bounds := re.fullmatch(r"(\d+)-(\d+)", term):
        return int(bounds[1]) <= value <= int(bounds[2])
    comparison, number = re.fullmatch(r"([!<>=]*)(\d+)", term).groups()
    return OPERATORS[comparison](value, int(number))


@functools.cache
def condition(component: str, expression: str) -> Callable[[Packet], bool]:
    """Returns the test for one component of a match."""
    if component in ("dst", "src"):
        prefix, address = ipaddress.ip_network(expression), operator.attrgetter(component)
        first, last = prefix[0].packed, prefix[-1].packed
        return lambda packet: len(packet.dst) == len(first) and first <= address(packet) <= last
    field, alternatives = FIELDS[component], [alternative.split("&") for alternative in expression.split("|")]

    @functools.cache
    def accepts(value: int | None) -> bool:
        return value is not None and any(all(satisfies(component, t, value) for t in terms) for terms in alternatives)

    return lambda packet: accepts(field(packet))


@functools.cache
def conditions(match: str) -> list[Callable[[Packet], bool]]:
    words = match.split()
    return [condition(component, expression) for component, expression in zip(words[::2], words[1::2], strict=True)]


def matches(match: str, packet: Packet) -> bool:
    """Reports whether a match in tidegate's syntax selects a packet (RFC 8955 section 4.2.2)."""
    for test in conditions(match):
        if not test(packet):
            return False
    return True


# These are the component types of RFC 8955 section 4.2.2, and the comparison bits of its numeric operator.
TYPES = {"dst": 1, "src": 2, "proto": 3, "dport": 5, "sport": 6, "icmp-type": 7, "icmp-code": 8}
TYPES |= {"tcp-flags": 9, "len": 10, "frag": 12}
COMPARISONS = {"": 1, "=": 1, ">": 2, ">=": 3, "<": 4, "<=": 5, "!=": 6}
END_OF_LIST, AND, TWO_BYTES, NOT, MATCH_ALL = 0x80, 0x40, 0x10, 2, 1


def operations(component: str, term: str) -> list[tuple[int, int]]:
    """Returns the operators and values of one term. A range takes two."""
    if component in ("tcp-flags", "frag"):
        negated, any_bit, mask = bitmask(term)
        return [(NOT * negated | MATCH_ALL * (not any_bit), mask)]
    if bounds := re.fullmatch(r"(\d+)-(\d+)", term):
        return [(COMPARISONS[">="], int(bounds[1])), (COMPARISONS["<="], int(bounds[2]))]
    comparison, number = re.fullmatch(r"([!<>=]*)(\d+)", PROTOCOLS.get(term, term)).groups()
    return [(COMPARISONS[comparison], int(number))]


def encode(component: str, expression: str) -> bytes:
    """Returns the list of operators and values of a component, as in a BGP update."""
    pairs = []
    for alternative in expression.split("|"):
        terms = [pair for term in alternative.split("&") for pair in operations(component, term)]
        pairs += [(op | AND * (i > 0), value) for i, (op, value) in enumerate(terms)]
    pairs[-1] = pairs[-1][0] | END_OF_LIST, pairs[-1][1]
    return b"".join(
        bytes([op | TWO_BYTES]) + value.to_bytes(2) if value > 255 else bytes([op, value]) for op, value in pairs
    )


@functools.cache
def precedence(match: str) -> list[tuple]:
    """Returns a key that sorts the matches of one packet in the order of RFC 8955 section 5.1.

    The lower type comes first, then the longer prefix or the lower encoding. A match that has no more components comes last.
    """
    words = match.split()
    key = [
        (TYPES[name], -ipaddress.ip_network(value).prefixlen if name in ("dst", "src") else encode(name, value))
        for name, value in zip(words[::2], words[1::2], strict=True)
    ]
    return [*sorted(key), (max(TYPES.values()) + 1,)]
