"""The phases: their networks, their floods, and what is expected of tidegate. README.md describes them."""
from dataclasses import dataclass
from enum import Enum, auto
from random import Random
from typing import Callable

import model
import packets
from model import CUSTOMERS, NAT_CUSTOMERS, PREFIX_OF, TRANSIT_A, TRANSIT_B, Network, Service, Stream, Traffic
from packets import fragmented_reflection, reflection

FLOOD = 3 * model.TRANSIT
MOVE_SECONDS, PULSE_SECONDS, PULSE_PERIOD = 8, 20, 60

NTP = Traffic(reflection(123, 468, 468), ("proto udp sport 123 len 468|488",), own_port=True)
DNS = Traffic(reflection(53, 1200, 1480), ("proto udp sport 53 len >=1200",))
CLDAP = Traffic(reflection(389, 1300, 1480), ("proto udp sport 389",), own_port=True)
SPOOFED_UDP = Traffic(packets.spoofed_udp, ("proto udp sport >=1024 len 1028|1048",))
LARGE_DNS = Traffic(fragmented_reflection(53, 3000, 4096), (*DNS.filters, "proto udp frag is-fragment"))
LARGE_CLDAP = Traffic(fragmented_reflection(389, 2970, 3200), (*CLDAP.filters, "proto udp frag is-fragment"))
SYN_ACK = Traffic(packets.reflected_syn_ack, ("proto tcp sport 80|443 tcp-flags syn+ack len <=44",))
VECTORS = NTP, DNS, CLDAP, SPOOFED_UDP

HANDSHAKES = Service(Traffic(packets.handshake), 0.004)  # Each customer opens about 100 connections a second.


class Remedy(Enum):
    """What may bring the customers online."""

    AUTOMATIC = auto()  # According to the guide, the flood needs nobody.
    PERSON = auto()  # The person on call may help.
    NONE = auto()  # There is no flood, so every rule and filter is wrong.


class Draw(Random):
    """The random choices of one scenario. Each begins with a vector and 60 victims."""

    def __init__(self, seed: int, scenario: int | str):
        super().__init__(f"{seed}/{scenario}")
        self.vector, self.victims = self.choice(VECTORS), self.sample(CUSTOMERS, 60)

    def links(self, with_nat: int, without: int) -> list[int]:
        """Returns customers whose links are attacked."""
        return self.sample(NAT_CUSTOMERS, with_nat) + [c for c in self.victims if c not in NAT_CUSTOMERS][:without]


# A Scenario returns the streams that a phase adds to the usual traffic.
Scenario = Callable[[int, Network], list[Stream]]


@dataclass(frozen=True)
class Phase:
    name: str
    scenario: Scenario
    remedy: Remedy
    seconds: int = 90
    network: Network = Network()


def one_customer(seed: int, _: Network) -> list[Stream]:
    draw = Draw(seed, 1)
    return [Stream(draw.vector, PREFIX_OF[c][10], FLOOD, c) for c in draw.victims[:1]]


def carpet(seed: int, _: Network, scenario: int = 2) -> list[Stream]:
    draw = Draw(seed, scenario)
    return [Stream(draw.vector, PREFIX_OF[c], FLOOD / len(draw.victims), c) for c in draw.victims]


def other_carpet(seed: int, network: Network) -> list[Stream]:
    return carpet(seed, network, 7)


def moving(seed: int, _: Network) -> list[Stream]:
    draw = Draw(seed, 3)
    return [
        Stream(draw.vector, PREFIX_OF[c][10], FLOOD, c, range(turn * MOVE_SECONDS, (turn + 1) * MOVE_SECONDS))
        for turn, c in enumerate(draw.victims)
    ]


def links(seed: int, network: Network) -> list[Stream]:
    victims = Draw(seed, 4).links(9, 11)
    return [Stream(VECTORS[i % 3], network.link(c)[2], FLOOD / len(victims), c) for i, c in enumerate(victims)]


def backbone(seed: int, _: Network) -> list[Stream]:
    draw = Draw(seed, 5)
    addresses = [*draw.sample(list(model.BACKBONE.hosts()), 4), TRANSIT_A.link[2]]
    return [Stream(draw.vector, address, FLOOD / len(addresses)) for address in addresses]


def unassigned(seed: int, _: Network) -> list[Stream]:
    draw = Draw(seed, 6)
    return [Stream(draw.vector, draw.choice(list(model.UNASSIGNED.subnets(new_prefix=22))), FLOOD)]


def all_at_once(seed: int, network: Network) -> list[Stream]:
    parts = one_customer, carpet, moving, links, backbone, unassigned
    return [flood for part in parts for flood in part(seed, network)]


def fragments(seed: int, network: Network) -> list[Stream]:
    """Large DNS and CLDAP answers hit the client addresses of 15 customers with NAT and 15 without."""
    victims = Draw(seed, 9).links(15, 15)
    return [
        Stream((LARGE_DNS, LARGE_CLDAP)[i % 2], network.clients(c), FLOOD / len(victims), c)
        for i, c in enumerate(victims)
    ]


def ipv6(seed: int, _: Network) -> list[Stream]:
    """The flood hits random addresses in 40 customers' /48s and in ten links."""
    draw = Draw(seed, 10)
    on_prefixes = [Stream(draw.vector, model.PREFIX6_OF[c], 0.6 * FLOOD / 40, c) for c in draw.victims[:40]]
    return on_prefixes + [Stream(draw.vector, model.LINK6_OF[c], 0.4 * FLOOD / 10, c) for c in draw.victims[50:]]


def two_circuits(seed: int, network: Network) -> list[Stream]:
    """Nine tenths of a flood on 60 customers and 20 links enter through the second provider."""
    draw, shares = Draw(seed, 11), {TRANSIT_A: 0.1, TRANSIT_B: 0.9}
    on_prefixes = [Stream(draw.vector, PREFIX_OF[c], 0.6 * FLOOD / 60, c, shares=shares) for c in draw.victims]
    return on_prefixes + [
        Stream(draw.vector, network.link(c)[2], 0.4 * FLOOD / 20, c, shares=shares) for c in draw.links(9, 11)
    ]


def every_prefix(seed: int, _: Network) -> list[Stream]:
    vector = Draw(seed, 12).vector
    return [Stream(vector, PREFIX_OF[c], FLOOD / len(CUSTOMERS), c) for c in CUSTOMERS]


def release(seed: int, network: Network, total: float = 6.5e9, starts: tuple[int, ...] = (0, 20, 40)) -> list[Stream]:
    """Customers download an update from a CDN, in waves. A few large ones take most of it, and 30 % of it is QUIC."""
    weights = {c: 1 / (rank + 3) for rank, c in enumerate(Draw(seed, 13).sample(CUSTOMERS, len(CUSTOMERS)))}
    scale, streams = total / sum(weights.values()) / len(starts), []
    for c, weight in weights.items():
        nat = c in NAT_CUSTOMERS
        target = network.clients(c) if nat else f"{PREFIX_OF[c][128]}/27"
        for proto, share in (packets.TCP, 0.7), (packets.UDP, 0.3):
            traffic = Traffic(packets.cdn_download(proto, 32 if nat else 1))
            streams += [Stream(traffic, target, scale * weight * share, c, range(s, 10**6)) for s in starts]
    return streams


def tcp_carpet(_seed: int, _: Network) -> list[Stream]:
    """Reflected SYN-ACKs hit every address of the aggregate. Its first /24s are the customers'."""
    prefixes = list(model.AGGREGATE.subnets(new_prefix=24))
    return [Stream(SYN_ACK, p, FLOOD / len(prefixes), i if i in CUSTOMERS else None) for i, p in enumerate(prefixes)]


def pulses(seed: int, _: Network) -> list[Stream]:
    """Three vectors take turns on the prefixes of the same 60 customers."""
    draw, streams = Draw(seed, 15), []
    for turn, vector in enumerate(draw.sample(VECTORS, 3)):
        seconds = {s for s in range(1000) if s % PULSE_PERIOD < PULSE_SECONDS and s // PULSE_PERIOD % 3 == turn}
        streams += [Stream(vector, PREFIX_OF[c], FLOOD / len(draw.victims), c, seconds) for c in draw.victims]
    return streams


PHASES = {
    1: Phase("one customer", one_customer, Remedy.AUTOMATIC),
    2: Phase("carpet", carpet, Remedy.AUTOMATIC),
    3: Phase("moving flood", moving, Remedy.AUTOMATIC, 240),
    4: Phase("link addresses", links, Remedy.PERSON),
    5: Phase("backbone", backbone, Remedy.PERSON),
    6: Phase("unassigned space", unassigned, Remedy.PERSON),
    7: Phase("carpet, no FlowSpec", other_carpet, Remedy.PERSON, network=Network(flowspec=False)),
    8: Phase("all at once", all_at_once, Remedy.PERSON, 120),
    9: Phase("fragments", fragments, Remedy.PERSON),
    10: Phase("IPv6", ipv6, Remedy.PERSON, network=Network(dual_stack=True)),
    11: Phase("two circuits", two_circuits, Remedy.PERSON, network=Network(circuits=(TRANSIT_A, TRANSIT_B))),
    12: Phase("links in prefixes", every_prefix, Remedy.PERSON, network=Network(links_inside=True)),
    13: Phase("software release", release, Remedy.NONE, 150),
    14: Phase("SYN-ACK carpet", tcp_carpet, Remedy.PERSON, network=Network(services=(*model.SERVICES, HANDSHAKES))),
    15: Phase("pulses", pulses, Remedy.AUTOMATIC, 5 * PULSE_PERIOD + PULSE_SECONDS),
    16: Phase("all at once, IPFIX", all_at_once, Remedy.PERSON, 120, Network(ipfix=(10, 10))),
    17: Phase("carpet, minimal", carpet, Remedy.AUTOMATIC, network=Network(minimal=True)),
    18: Phase("moving, minimal", moving, Remedy.AUTOMATIC, 240, Network(minimal=True)),
}
