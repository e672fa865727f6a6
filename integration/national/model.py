"""The network, its traffic and the floods, as a fluid model. No packet of this traffic is ever sent."""
import functools
import random
from collections import Counter
from dataclasses import dataclass
from ipaddress import IPv4Network, ip_network
from typing import Iterable, Iterator

import packets
from packets import RANDOM, Packet, reflection

CUSTOMERS, NAT_CUSTOMERS = range(200), range(0, 200, 3)
TRANSIT, LINE, USUAL = 10e9, 1e9, 20e6  # All rates are bits per second on the wire.
FRAMING_BYTES, MOVE_SECONDS, MOVES = 38, 8, 30
OFFICIAL, LINKS, BACKBONE = ip_network("198.18.0.0/16"), ip_network("198.19.0.0/22"), ip_network("198.19.8.0/24")
TRANSIT_LINK, UNASSIGNED = ip_network("198.51.100.0/30"), ip_network("198.19.128.0/17")
AGGREGATE = ip_network("198.18.0.0/15")  # The transit link is numbered from the provider's addresses.
PREFIX_OF, LINK_OF = list(OFFICIAL.subnets(new_prefix=24)), list(LINKS.subnets(new_prefix=30))

# Each service has its share of a customer's load, and each vector has the match of the reference defence.
SERVICES = {
    "tcp": (packets.tcp_download, 0.6),
    "quic": (packets.quic_download, 0.27),
    "web": (packets.web_request, 0.1),
    "resolver": (packets.dns_answer, 0.03),
}
VECTORS = {
    "ntp": (reflection(123, 468, 468), "proto udp sport 123 len 468"),
    "dns": (reflection(53, 1200, 1480), "proto udp sport 53 len >=1200"),
    "cldap": (reflection(389, 1300, 1480), "proto udp sport 389"),
    "udp": (packets.spoofed_udp, "proto udp sport >=1024 len 1028"),
}


class Stream:
    """A service or a flood, spread evenly over an address or a prefix. Rules are judged by 64 of its packets."""

    def __init__(self, kind: str, target: object, rate: float, customer: int | None = None, turn: int | None = None):
        self.kind, self.target, self.rate, self.customer, self.turn = kind, ip_network(target), rate, customer, turn
        self.first, self.last = int(self.target[0]), int(self.target[-1])
        self.examples = [self.packet() for _ in range(64)]
        self.packet_rate = (
            rate / 8 / (FRAMING_BYTES + sum(packet.length for packet in self.examples) / len(self.examples))
        )

    def packet(self) -> Packet:
        return (SERVICES | VECTORS)[self.kind][0](RANDOM.randint(self.first, self.last).to_bytes(4))


@dataclass(frozen=True)
class Rule:
    """A match in tidegate's syntax that begins with its destination, and the rate that it passes."""

    match: str
    rate: float = 0

    @property
    def target(self) -> IPv4Network:
        return ip_network(self.match.split()[1])


def usual_traffic() -> list[Stream]:
    """Returns the customers' services. The web server is on an official address. With NAT, everything else arrives at the customer's end of the link."""
    clients = [LINK_OF[c][2] if c in NAT_CUSTOMERS else PREFIX_OF[c][20] for c in CUSTOMERS]
    return [
        Stream(kind, PREFIX_OF[c][10] if kind == "web" else clients[c], USUAL * SERVICES[kind][1], c)
        for c in CUSTOMERS
        for kind in SERVICES
    ]


def draw_floods(phase: int, seed: int) -> list[Stream]:
    """Returns the floods of a phase, which offer three times the transit's capacity. Phase 8 has those of phases 1 to 6."""
    draw = random.Random(f"{seed}/{phase}")
    vector, victims, total = draw.choice(list(VECTORS)), draw.sample(CUSTOMERS, 60), 3 * TRANSIT
    if phase == 1:
        return [Stream(vector, PREFIX_OF[c][10], total, c) for c in victims[:1]]
    if phase in (2, 7):
        return [Stream(vector, PREFIX_OF[c], total / len(victims), c) for c in victims]
    if phase == 3:
        return [Stream(vector, PREFIX_OF[c][10], total, c, turn) for turn, c in enumerate(victims)]
    if phase == 4:
        victims = draw.sample(NAT_CUSTOMERS, 9) + [c for c in victims if c not in NAT_CUSTOMERS][:11]
        return [
            Stream(("ntp", "dns", "cldap")[i % 3], LINK_OF[c][2], total / len(victims), c)
            for i, c in enumerate(victims)
        ]
    if phase == 5:
        return [
            Stream(vector, address, total / 5) for address in [*draw.sample(list(BACKBONE.hosts()), 4), TRANSIT_LINK[2]]
        ]
    if phase == 6:
        return [Stream(vector, draw.choice(list(UNASSIGNED.subnets(new_prefix=22))), total)]
    return [flood for part in range(1, 7) for flood in draw_floods(part, seed)]


def streams_at(second: int, usual: list[Stream], floods: list[Stream]) -> tuple[Stream, ...]:
    """Returns the streams of one second. The floods begin at second 0, and those with a turn run one after the other."""
    return *usual, *(flood for flood in floods if second >= 0 and flood.turn in (None, second // MOVE_SECONDS))


def reference_defence(floods: list[Stream]) -> frozenset[Rule]:
    """Returns the provider's filters in the reference defence: one for each vector and attacked block."""
    blocks = OFFICIAL, LINKS, BACKBONE, TRANSIT_LINK, UNASSIGNED
    return frozenset(
        Rule(f"dst {block} {VECTORS[f.kind][1]}") for f in floods for block in blocks if f.target.subnet_of(block)
    )


def strictest(rules: Iterable[Rule], packet: Packet) -> Rule | None:
    """Returns the matching rule with the lowest rate, or None."""
    return min(
        (rule for rule in rules if packets.matches(rule.match, packet)), key=lambda rule: rule.rate, default=None
    )


@functools.cache
def split(stream: Stream, rules: frozenset[Rule]) -> dict[Rule | None, float]:
    """Returns the share of a stream that each rule acts on. The key None holds the unmatched share."""
    return {
        rule: count / len(stream.examples)
        for rule, count in Counter(strictest(rules, p) for p in stream.examples).items()
    }


class Policer:
    """Applies rules to the offered rates of the streams."""

    def __init__(self, rules: frozenset[Rule], offered: dict[Stream, float]):
        spans = [(int(rule.target[0]), int(rule.target[-1]), rule) for rule in rules]
        self.rules = {
            s: frozenset(rule for first, last, rule in spans if first <= s.last and s.first <= last) for s in offered
        }
        load = Counter()
        for stream, rate in offered.items():
            load.update({rule: share * rate for rule, share in split(stream, self.rules[stream]).items()})
        self.share = {rule: min(1, rule.rate / max(load[rule], 1)) for rule in rules} | {None: 1}
        self.passed = {
            s: rate * sum(share * self.share[r] for r, share in split(s, self.rules[s]).items())
            for s, rate in offered.items()
        }


@functools.lru_cache(maxsize=4)
class Delivery:
    """Traffic passes the provider's rules, the transit circuit, the sampler, the edge's rules and the customer's line.

    The result is cached, because its inputs rarely change from one second to the next.
    """

    def __init__(self, streams: tuple[Stream, ...], provider_rules: frozenset[Rule], edge_rules: frozenset[Rule]):
        self.provider = Policer(provider_rules, {stream: stream.rate for stream in streams})
        self.offered = sum(self.provider.passed.values())
        self.transit_share = min(1, TRANSIT / self.offered)
        passed = Policer(
            edge_rules, {stream: rate * self.transit_share for stream, rate in self.provider.passed.items()}
        ).passed
        lines = Counter()
        for stream, rate in passed.items():
            lines[stream.customer] += rate
        services = [stream for stream in streams if stream.kind in SERVICES]
        offline = {s.customer for s in services if passed[s] * LINE / max(lines[s.customer], LINE) < 0.8 * s.rate}
        self.online = 1 - len(offline) / len(CUSTOMERS)
        self.cut_links = len(
            {s.customer for s in services if s.target.subnet_of(LINKS) and self.provider.passed[s] < 0.8 * s.rate}
        )

    def sample(self, seconds: float, sampling: int) -> Iterator[Packet]:
        """Yields the packets that the edge router samples in the given time."""
        for stream, rate in self.provider.passed.items():
            expected = stream.packet_rate * self.transit_share * seconds / sampling if rate else 0
            while (expected := expected - RANDOM.expovariate(1)) > 0:
                packet = stream.packet()
                if RANDOM.random() < self.provider.share[strictest(self.provider.rules[stream], packet)]:
                    yield packet
