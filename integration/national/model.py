"""The network and its traffic, as a fluid model. No packet of this traffic is ever sent."""
import bisect
import functools
import itertools
from collections import Counter, defaultdict
from dataclasses import dataclass
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import Container, Iterable, Iterator, NamedTuple

import packets
from exporters import Sample
from packets import RANDOM, Generator, Packet

Prefix = IPv4Network | IPv6Network

CUSTOMERS, NAT_CUSTOMERS = range(200), range(0, 200, 3)
TRANSIT, LINE, USUAL = 10e9, 1e9, 20e6  # All rates are bits per second on the wire.
FRAMING_BYTES, IPV6_SHARE, ALWAYS = 38, 0.4, range(10**6)
OFFICIAL, LINKS, BACKBONE = ip_network("198.18.0.0/16"), ip_network("198.19.0.0/22"), ip_network("198.19.8.0/24")
UNASSIGNED, AGGREGATE = ip_network("198.19.128.0/17"), ip_network("198.18.0.0/15")
OFFICIAL6, LINKS6 = ip_network("2001:db8:100::/40"), ip_network("2001:db8:ff00::/48")
BACKBONE6, AGGREGATE6 = ip_network("2001:db8::/48"), ip_network("2001:db8::/32")
PREFIX_OF, PREFIX6_OF = list(OFFICIAL.subnets(new_prefix=24)), list(OFFICIAL6.subnets(new_prefix=48))
LINK_OF = list(LINKS.subnets(new_prefix=30))
LINK6_OF = [ip_network(f"2001:db8:ff00:{c + 1:x}::/{64 if c % 2 else 127}") for c in CUSTOMERS]


class Circuit(NamedTuple):
    """A transit circuit. Its link is numbered from the provider's addresses, and our end is the second host."""

    name: str
    asn: int
    interface: int
    link: IPv4Network
    flowspec_peer: str


TRANSIT_A = Circuit("transit-a", 64510, 5, ip_network("198.51.100.0/30"), "198.51.100.9")
TRANSIT_B = Circuit("transit-b", 64511, 6, ip_network("198.51.100.4/30"), "198.51.100.10")


@dataclass(frozen=True)
class Traffic:
    """A kind of traffic. A flood has the matches with which the reference defence stops it, and legitimate traffic has none."""

    packet: Generator
    filters: tuple[str, ...] = ()
    own_port: bool = False  # No usual traffic has the flood's source port, so a rule needs no packet length.


def bounds(prefix: Prefix) -> tuple[int, int]:
    """Returns the first and the last address as numbers. Those of the two families never meet in this network."""
    return int(prefix.network_address), int(prefix.broadcast_address)


class Stream:
    """Traffic that is spread evenly over an address or a prefix. Rules are judged by 64 of its packets.

    A stream runs in the given seconds of a phase. It is divided among the circuits by its shares, or else evenly.
    """

    def __init__(
        self,
        traffic: Traffic,
        target: object,
        rate: float,
        customer: int | None = None,
        seconds: Container[int] = ALWAYS,
        shares: dict[Circuit, float] | None = None,
    ):
        self.traffic, self.target, self.rate, self.customer = traffic, ip_network(target), rate, customer
        self.seconds, self.shares, self.is_flood = seconds, shares, bool(traffic.filters)
        self.first, self.last = bounds(self.target)
        self.address_bytes = self.target.max_prefixlen // 8
        self.examples = [self.packet() for _ in range(64)]
        mean_length = sum(packet.length for packet in self.examples) / len(self.examples)
        self.bits_per_packet = 8 * (FRAMING_BYTES + mean_length)

    def packet(self) -> Packet:
        return self.traffic.packet(RANDOM.randint(self.first, self.last).to_bytes(self.address_bytes))


class Service(NamedTuple):
    """A service of every customer, with its share of the usual load. It arrives at the web server or at the clients."""

    traffic: Traffic
    share: float
    at_server: bool = False


SERVICES = (
    Service(Traffic(packets.tcp_download), 0.6),
    Service(Traffic(packets.quic_download), 0.27),
    Service(Traffic(packets.web_request), 0.1, at_server=True),
    Service(Traffic(packets.dns_answer), 0.03),
)


@dataclass(frozen=True)
class Network:
    """The shape of the network, and the way in which tidegate is set up for it."""

    circuits: tuple[Circuit, ...] = (TRANSIT_A,)
    services: tuple[Service, ...] = SERVICES
    dual_stack: bool = False
    links_inside: bool = False  # Each link is the last /30 of its customer's official prefix.
    flowspec: bool = True  # The providers accept FlowSpec.
    ipfix: tuple[int, int] | None = None  # These are the active and inactive timeouts. None selects sFlow.
    minimal: bool = False  # The settings are those of `tidegate init`, without opt-in keys or documents.

    def link(self, customer: int) -> IPv4Network:
        return ip_network((int(PREFIX_OF[customer][252]), 30)) if self.links_inside else LINK_OF[customer]

    def clients(self, customer: int) -> IPv4Network:
        """Returns the address of a customer's clients. With NAT, that is the customer's end of the link."""
        return ip_network(self.link(customer)[2] if customer in NAT_CUSTOMERS else PREFIX_OF[customer][20])

    @functools.cached_property
    def protected(self) -> list[Prefix]:
        links = [self.link(c) for c in CUSTOMERS] if self.links_inside else []
        return [*links, LINKS, LINKS6, BACKBONE, BACKBONE6, *(circuit.link for circuit in self.circuits)]

    def usual_traffic(self) -> list[Stream]:
        """Returns the customers' services. The web server is on an official address, and IPv6 has no NAT."""
        ipv6_share, streams = IPV6_SHARE * self.dual_stack, []
        for c in CUSTOMERS:
            for traffic, share, at_server in self.services:
                target = PREFIX_OF[c][10] if at_server else self.clients(c)
                streams.append(Stream(traffic, target, USUAL * share * (1 - ipv6_share), c))
                if self.dual_stack:
                    target6 = PREFIX6_OF[c][(1 << 64) + 10 if at_server else (2 << 64) + 20]
                    streams.append(Stream(traffic, target6, USUAL * share * ipv6_share, c))
        return streams


class Rule(NamedTuple):
    """A match in tidegate's syntax that begins with its destination, and the rate that it passes."""

    match: str
    rate: float = 0
    flowspec: bool = False  # The other rules are blackholes and the filters of a request.

    def __str__(self) -> str:
        return f"{self.match} => {self.rate:.0f}"


Rules = frozenset[Rule]


@functools.cache
def destination(rule: Rule) -> Prefix:
    return ip_network(rule.match.split()[1])


@functools.cache
def span(rule: Rule) -> tuple[int, int]:
    return bounds(destination(rule))


@functools.cache
def touches_protected(network: Network, rule: Rule) -> bool:
    return any(map(destination(rule).overlaps, network.protected))


def reference_filters(flood: Stream) -> Rules:
    """Returns the provider's filters for a flood in the reference defence. They cover the flood's whole address block."""
    blocks = OFFICIAL, LINKS, BACKBONE, UNASSIGNED, AGGREGATE, OFFICIAL6, LINKS6, AGGREGATE6, TRANSIT_A.link
    block = next(block for block in blocks if block.overlaps(flood.target))
    return frozenset(Rule(f"dst {block} {match}") for match in flood.traffic.filters)


def acting_rule(rules: Iterable[Rule], packet: Packet) -> Rule | None:
    """Returns the rule that acts on a packet, or None.

    Only the first matching FlowSpec rule applies. The packet must also pass all other rules, so the lowest rate counts.
    """
    matching = [rule for rule in rules if packets.matches(rule.match, packet)]
    flowspec = sorted((rule for rule in matching if rule.flowspec), key=lambda rule: packets.precedence(rule.match))
    applied = flowspec[:1] + [rule for rule in matching if not rule.flowspec]
    return min(applied, key=lambda rule: rule.rate, default=None)


@functools.cache
def split(stream: Stream, rules: Rules) -> dict[Rule | None, float]:
    """Returns the share of a stream that each rule acts on. The key None holds the unmatched share."""
    return {
        rule: count / len(stream.examples)
        for rule, count in Counter(acting_rule(rules, p) for p in stream.examples).items()
    }


@functools.lru_cache(maxsize=8)
def rules_toward(streams: tuple[Stream, ...], rules: Rules) -> dict[Stream, Rules]:
    """Returns the rules whose destination overlaps each stream's target."""
    spans = sorted(((*span(rule), rule) for rule in rules), key=lambda one: one[0])
    starts = [first for first, _, _ in spans]
    reach = list(itertools.accumulate((last for _, last, _ in spans), max))

    @functools.cache
    def toward(first: int, last: int) -> Rules:
        candidates = spans[bisect.bisect_left(reach, first) : bisect.bisect_right(starts, last)]
        return frozenset(rule for _, end, rule in candidates if first <= end)

    return {s: toward(s.first, s.last) for s in streams}


class Policer:
    """Applies rules to the offered rates of the streams."""

    def __init__(self, rules: Rules, offered: dict[Stream, float]):
        self.rules = rules_toward(tuple(offered), rules)
        load: dict[Rule | None, float] = defaultdict(float)
        for stream, rate in offered.items():
            for rule, share in split(stream, self.rules[stream]).items():
                load[rule] += share * rate
        self.offered, self.share = offered, {rule: min(1, rule.rate / max(load[rule], 1)) for rule in rules} | {None: 1}
        self.passed = {
            s: rate * sum(share * self.share[r] for r, share in split(s, self.rules[s]).items())
            for s, rate in offered.items()
        }

    def sample(self, share: float) -> Iterator[Packet]:
        """Yields packets that have passed the rules. On average, they are this share of one second's traffic."""
        for stream, rate in self.offered.items():
            expected = rate / stream.bits_per_packet * share if self.passed[stream] else 0
            while (expected := expected - RANDOM.expovariate(1)) > 0:
                packet = stream.packet()
                if RANDOM.random() < self.share[acting_rule(self.rules[stream], packet)]:
                    yield packet


class Delivery:
    """Traffic passes the providers' rules, the transit circuits, the sampler, the edge's rules and the customer's line."""

    def __init__(self, network: Network, streams: tuple[Stream, ...], providers: tuple[Rules, ...], edge: Rules):
        even = dict.fromkeys(network.circuits, 1 / len(network.circuits))
        self.providers = {
            circuit: Policer(rules, {s: s.rate * (s.shares or even)[circuit] for s in streams})
            for circuit, rules in zip(network.circuits, providers, strict=True)
        }
        self.offered = {circuit: sum(provider.passed.values()) for circuit, provider in self.providers.items()}
        self.carried = {circuit: min(1, TRANSIT / offered) for circuit, offered in self.offered.items()}
        arrived = {s: sum(p.passed[s] * self.carried[c] for c, p in self.providers.items()) for s in streams}
        passed = Policer(edge, arrived).passed
        lines: dict[int | None, float] = defaultdict(float)
        for stream, rate in passed.items():
            lines[stream.customer] += rate
        services = [stream for stream in streams if not stream.is_flood]
        offline = {s.customer for s in services if passed[s] * LINE / max(lines[s.customer], LINE) < 0.8 * s.rate}
        self.online = 1 - len(offline) / len(CUSTOMERS)
        cut = [s for s in services if sum(p.passed[s] for p in self.providers.values()) < 0.8 * s.rate]
        self.cut_links = len({s.customer for s in cut if s.target.overlaps(network.link(s.customer))})
        self.ipv6_victims = [s for s in streams if s.is_flood and s.target.overlaps(OFFICIAL6)]

    def unfiltered_ipv6_victims(self) -> int:
        """Returns the number of floods on official IPv6 prefixes of which the providers pass more than a tenth."""
        return sum(sum(p.passed[s] for p in self.providers.values()) > s.rate / 10 for s in self.ipv6_victims)

    def sample(self, seconds: float, sampling: int) -> Iterator[Sample]:
        """Yields the packets that the edge router samples in the given time."""
        for circuit, provider in self.providers.items():
            for packet in provider.sample(self.carried[circuit] * seconds / sampling):
                yield Sample(circuit.interface, packet)


# The result is cached, because its inputs rarely change from one second to the next.
deliver = functools.lru_cache(maxsize=4)(Delivery)
