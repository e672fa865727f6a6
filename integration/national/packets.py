"""Simulated IPv4 packets, a FlowSpec matcher and an sFlow exporter. The packets are only described in samples, and never sent."""
import functools
import ipaddress
import operator
import random
import re
import socket
import struct
import time
from typing import Callable, NamedTuple

RANDOM = random.Random(7)
TCP, UDP = 6, 17
SYN, PSH, ACK = 2, 8, 16


class Packet(NamedTuple):
    """The header fields of a packet. The length is that of the IP packet."""

    src: bytes
    dst: bytes
    proto: int
    sport: int
    dport: int
    flags: int
    length: int


# A Generator returns a random packet to the given address.
Generator = Callable[[bytes], Packet]


def source(n: int) -> bytes:
    """Returns the address of the n-th sender. Multiplicative hashing spreads the senders over 10.0.0.0/8 and 100.64.0.0/10."""
    digest = (n + 1) * 0x9E3779B97F4A7C15 % 2**64
    address = (10 << 24 | digest >> 40) if n % 5 else (100 << 24 | 64 << 16 | digest >> 42)
    return address.to_bytes(4)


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
    return Packet(source(n), dst, TCP, connection_port(n), 443, flags, length)


def tcp_download(dst: bytes) -> Packet:
    n = RANDOM.randrange(40)
    return Packet(source(5000 + n), dst, TCP, 443, connection_port(n), ACK | PSH * (RANDOM.random() < 0.1), 1500)


def quic_download(dst: bytes) -> Packet:
    n = RANDOM.randrange(30)
    return Packet(source(6000 + n), dst, UDP, 443, connection_port(n), 0, RANDOM.choice([1278, 1278, 1278, 80]))


def dns_answer(dst: bytes) -> Packet:
    return Packet(source(7000 + RANDOM.randrange(200)), dst, UDP, 53, random_port(), 0, RANDOM.randrange(80, 420))


def spoofed_udp(dst: bytes) -> Packet:
    return Packet(source(100000 + RANDOM.randrange(10**7)), dst, UDP, random_port(), random_port(), 0, 1028)


def reflection(port: int, shortest: int, longest: int) -> Generator:
    """Returns a generator of answers from 4,000 reflectors."""
    return lambda dst: Packet(
        source(port * 4000 + RANDOM.randrange(4000)),
        dst,
        UDP,
        port,
        random_port(),
        0,
        RANDOM.randint(shortest, longest),
    )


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
PROTOCOLS = {"icmp": "1", "tcp": "6", "udp": "17", "gre": "47", "esp": "50"}


@functools.cache
def satisfies(component: str, term: str, value: int | bytes) -> bool:
    """Reports whether a header field's value satisfies one term of a FlowSpec component."""
    if component in ("dst", "src"):
        return ipaddress.ip_address(value) in ipaddress.ip_network(term)
    if component in ("tcp-flags", "frag"):
        negated, any_bit, names = re.fullmatch(r"(!?)(any:)?(.*)", term).groups()
        mask = sum((TCP_FLAGS | FRAGMENT_BITS).get(name) or int(name, 0) for name in names.split("+"))
        return bool(value & mask if any_bit else value & mask == mask) != bool(negated)
    term = PROTOCOLS.get(term, term)
    if bounds := re.fullmatch(r"(\d+)-(\d+)", term):
        return int(bounds[1]) <= value <= int(bounds[2])
    comparison, number = re.fullmatch(r"([!<>=]*)(\d+)", term).groups()
    return OPERATORS[comparison](value, int(number))


def matches(match: str, packet: Packet) -> bool:
    """Reports whether a match in tidegate's syntax selects a packet (RFC 8955 section 4.2.2)."""
    values = {
        "dst": packet.dst,
        "src": packet.src,
        "proto": packet.proto,
        "sport": packet.sport,
        "dport": packet.dport,
        "len": packet.length,
    }
    values |= {
        "frag": 0,
        "tcp-flags": packet.flags if packet.proto == TCP else None,
        "icmp-type": None,
        "icmp-code": None,
    }
    words = match.split()
    for component, expression in zip(words[::2], words[1::2]):
        value = values[component]
        alternatives = (alternative.split("&") for alternative in expression.split("|"))
        if value is None or not any(all(satisfies(component, term, value) for term in terms) for terms in alternatives):
            return False
    return True


def ethernet_frame(packet: Packet) -> bytes:
    """Returns the Ethernet, IP and transport headers of a packet."""
    ethernet = bytes.fromhex("00005e005301" "00005e005302" "0800")
    ip = struct.pack("!BBHHHBBH", 0x45, 0, packet.length, 7, 0, 57, packet.proto, 0) + packet.src + packet.dst
    if packet.proto == TCP:
        return ethernet + ip + struct.pack("!HHIIBBHI", packet.sport, packet.dport, 1, 1, 0x50, packet.flags, 512, 0)
    return ethernet + ip + struct.pack("!HHHH", packet.sport, packet.dport, packet.length - 20, 0)


def tagged(kind: int, body: bytes) -> bytes:
    """Returns an sFlow sample or record with its type and length."""
    return struct.pack("!II", kind, len(body)) + body


class SFlowExporter:
    """Sends sFlow version 5 samples to a collector on the loopback interface."""

    COLLECTOR = "127.0.0.1", 6343
    SAMPLES_PER_DATAGRAM = 7  # This many samples fit into a datagram of 1,500 bytes.
    MAX_SAMPLED_LENGTH = 128  # This is the default of sFlow agents.
    INPUT_INTERFACE, OUTPUT_INTERFACE = 5, 9
    ETHERNET_HEADER, ETHERNET_CHECKSUM = 14, 4

    def __init__(self, address: str, sampling_rate: int):
        self.address, self.sampling_rate = address, sampling_rate
        self.datagrams, self.samples, self.booted = 0, 0, time.time() - 40 * 86400
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind((address, 0))

    def encode_sample(self, packet: Packet) -> bytes:
        self.samples += 1
        sampled_length = min(self.ETHERNET_HEADER + packet.length, self.MAX_SAMPLED_LENGTH)
        frame = ethernet_frame(packet).ljust(sampled_length, b"\0")
        frame_length = self.ETHERNET_HEADER + packet.length + self.ETHERNET_CHECKSUM
        record = tagged(
            1,
            struct.pack("!4I", 1, frame_length, self.ETHERNET_CHECKSUM, len(frame)) + frame + b"\0" * (-len(frame) % 4),
        )
        pool = self.samples * self.sampling_rate % 2**32
        fields = (
            self.samples,
            self.INPUT_INTERFACE,
            self.sampling_rate,
            pool,
            0,
            self.INPUT_INTERFACE,
            self.OUTPUT_INTERFACE,
            1,
        )
        return tagged(1, struct.pack("!8I", *fields) + record)

    def export(self, packets: list[Packet]) -> None:
        uptime_ms = int((time.time() - self.booted) * 1000)
        for first in range(0, len(packets), self.SAMPLES_PER_DATAGRAM):
            samples = [self.encode_sample(packet) for packet in packets[first : first + self.SAMPLES_PER_DATAGRAM]]
            self.datagrams += 1
            header = struct.pack(
                "!II4s4I", 5, 1, socket.inet_aton(self.address), 0, self.datagrams, uptime_ms, len(samples)
            )
            self.socket.sendto(header + b"".join(samples), self.COLLECTOR)
