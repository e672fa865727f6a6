#!/usr/bin/env python3
"""Usage: draw.py SEED

Prints 26 random scenarios for run.py, each with random network settings: 15 attacks and 5 legitimate events, and then
6 events with a firewall, a policer, prioritised ICMP, NAT, an upload or a few servers.
"""
import json
import math
import random
import sys

lot = random.Random(int(sys.argv[1]))
HOSTS = ["web", "office", "store", "resolver"]
AMPLIFIERS = [
    ("ntp", 123, 468),
    ("cldap", 389, 1400),
    ("memcached", 11211, 1428),
    ("ssdp", 1900, 330),
    ("ws_discovery", 3702, 900),
]


def times(low=0.9, high=4):
    return round(math.exp(lot.uniform(math.log(low), math.log(high))), 2)


def lengths():
    low = lot.randrange(400, 950)
    return [low, low + lot.choice([0, 40, 200])]


def attack(to, match, **flood):
    return {"flood": [{"to": to, "times": times()} | flood], "reference": [{"to": to, "match": match}]}


def both(a, b):
    return {"flood": a["flood"] + b["flood"], "reference": a["reference"] + b["reference"]}


def amplification(to=None, **more):
    name, port, size = lot.choice(AMPLIFIERS)
    return attack(
        to or lot.choice(HOSTS), f"proto udp sport {port}", vector=name + "_amplification", sizes=[size], **more
    )


def spoofed_udp(to=None, **more):
    low, high = lengths()
    return attack(
        to or lot.choice(HOSTS), f"proto udp len {low}-{high + 1}", vector="udp_flood", between=[low, high], **more
    )


def spoofed_acks(to=None, **more):
    low, high = lengths()
    return attack(
        to or lot.choice(HOSTS),
        f"proto tcp dport 443 len {low}-{high + 1} tcp-flags !psh",
        vector="ack_flood",
        between=[low, high],
        **more,
    )


def other_protocol(to=None, **more):
    protocol = lot.choice(["gre", "esp", "icmp"])
    return attack(to or lot.choice(HOSTS), f"proto {protocol}", vector=protocol + "_flood", between=lengths(), **more)


def unspoofed(count):
    return {
        "sources": [f"10.{lot.randrange(256)}.{lot.randrange(8, 256)}.9" for _ in range(count)],
        "source_ports": [lot.randrange(32768, 61000)],
    }


def udp_bots():
    return spoofed_udp(
        destination_ports=[lot.choice([80, 443, 3074, 27015])], **unspoofed(lot.choice([150, 400, 1500]))
    )


def tcp_bots():
    return spoofed_acks(**unspoofed(lot.choice([40, 150, 600])))


def rented_servers():
    """Returns a UDP flood from a few unspoofed servers.

    Its rate is at least 1.5 times the line's capacity, because a smaller flood looks like a throughput test.
    """
    return spoofed_udp(
        times=times(1.5), destination_ports=[lot.choice([80, 9987, 27015])], **unspoofed(lot.randrange(2, 20))
    )


def carpet():
    return lot.choice([amplification, spoofed_udp, spoofed_acks])("all")


def pulses():
    pulse = {"on": f"{lot.randrange(3, 9)}s", "off": f"{lot.randrange(3, 9)}s"}
    return lot.choice([spoofed_udp, spoofed_acks])(times=times(2), pulse=pulse) | {"compared": 50}


def two_vectors():
    return both(amplification(times=times(0.5, 2)), spoofed_acks(times=times(0.8, 2)))


def changing_vector():
    to = lot.choice(HOSTS)
    first, second, third = lot.sample([amplification, spoofed_udp, spoofed_acks, other_protocol], 3)
    return both(both(first(to, until=20), second(to, after=20, until=55)), third(to, after=55))


def changing_length():
    """Returns a UDP flood that changes its packet length every 20 s, so that the previous rule no longer matches."""
    to = lot.choice(["web", "store"])
    rate = times(1.5)
    sizes = lot.sample(range(400, 1450, 50), 5)
    return {
        "flood": [
            {"vector": "udp_flood", "to": to, "sizes": [size], "times": rate, "after": 20 * n, "until": 20 * n + 20}
            for n, size in enumerate(sizes)
        ],
        "reference": [{"to": to, "match": "proto udp"}],
    }


def moving_target():
    one = spoofed_udp("all", times=times(1.5))
    return one | {
        "flood": [
            one["flood"][0] | {"to": to, "after": 24 * n, "until": 24 * n + 24}
            for n, to in enumerate(lot.sample(HOSTS, 4))
        ]
    }


def ramp():
    one = spoofed_udp(times=times(0.3, 0.5))
    return one | {"flood": [one["flood"][0] | {"after": 6 * n} for n in range(5)], "compared": 50}


def beside_transfer():
    return lot.choice([spoofed_udp, udp_bots])() | {"iperf": [{"to": "test", "flags": "-P 2 -l 8k --fq-rate 1500k"}]}


def ignored_rule():
    return lot.choice([amplification, spoofed_udp])(times=times(1.5)) | {"enforces": False}


def transfer():
    flags = f"-P {lot.choice([1, 4, 8])} -l 8k -C {lot.choice(['cubic', 'bbr'])}"
    return {"legitimate": True, "iperf": [{"to": "test", "flags": flags}] * lot.choice([1, 2, 4])}


def many_transfers():
    return {"legitimate": True, "iperf": [{"to": "store", "flags": "-l 8k"}] * lot.randrange(8, 25)}


def stream():
    senders = lot.randrange(1, 7)
    return {
        "legitimate": True,
        "iperf": [{"to": "test", "size": lot.choice([1000, 1344, 1476]), "times": round(times(0.3, 0.55) / senders, 3)}]
        * senders,
    }


def crowd_that_fits():
    return {"legitimate": True, "crowd": {"kb": lot.choice([60, 150, 300]), "times": times(0.3, 0.5)}}


def crowd():
    return {"legitimate": True, "crowd": {"kb": lot.choice([150, 300]), "times": times(0.7, 1.3)}}


def flood_on_firewall():
    """Returns small spoofed packets that leave room on the line, but exhaust the firewall's new sessions."""
    size = lot.randrange(60, 200)
    flood = {"vector": "udp_flood", "sizes": [size], "times": times(0.15, 0.4)}
    return attack(lot.choice(["all", "store"]), f"proto udp len {size} sport 1024-65535", **flood) | {"firewall": 200}


def any_udp_flood():
    return lot.choice([spoofed_udp, udp_bots, rented_servers])()


def flood_behind_policer():
    return any_udp_flood() | {"queue": "policer"}


def flood_behind_qos():
    return any_udp_flood() | {"queue": "icmp-first"}


def flood_with_nat():
    """Returns a flood beside the link's address, or on it. No rule may protect that address, so the latter must page."""
    on_link = {"flood": amplification("link", times=times(1.5))["flood"]}
    return lot.choice([spoofed_udp("all"), on_link]) | {"nat": True}


def event_beside_upload():
    return lot.choice([any_udp_flood, stream, crowd_that_fits])() | {"upload": lot.choice([4, 8])}


def few_servers():
    """Returns a UDP flood from a few unspoofed servers that only just overloads the line."""
    return spoofed_udp(
        times=times(1.1, 1.5), destination_ports=[lot.choice([80, 9987])], **unspoofed(lot.randrange(1, 6))
    )


FURTHER_KINDS = [
    flood_on_firewall,
    flood_behind_policer,
    flood_behind_qos,
    flood_with_nat,
    event_beside_upload,
    few_servers,
]
KINDS = [
    amplification,
    spoofed_udp,
    spoofed_acks,
    udp_bots,
    tcp_bots,
    rented_servers,
    carpet,
    pulses,
    two_vectors,
    changing_vector,
    changing_length,
    moving_target,
    ramp,
    beside_transfer,
    ignored_rule,
    transfer,
    many_transfers,
    stream,
    crowd_that_fits,
    crowd,
]
NETWORKS = {
    "stated": [1, 1, 0, 10],
    "export": ["sflow", "sflow", "sflow", "ipfix"],
    "sampling": [1000, 1000, 2000, 4000],
    "queue": ["packets", "bytes"],
    "queue_ms": [20, 60],
    "rtt_ms": [10, 20, 20, 40],
    "tcp": ["cubic", "cubic", "cubic", "bbr"],
}


def toml(value):
    if isinstance(value, dict):
        return "{" + ", ".join(f"{key} = {toml(v)}" for key, v in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(toml, value)) + "]"
    return json.dumps(value)


def show(number, kind, network):
    print(f"[{number:02}-{kind.__name__.replace('_', '-')}]")
    for key, value in ({"seconds": 95, "grace": 30} | network | kind()).items():
        print(key, "=", toml(value))
    print()


ECHOES = ["answers", "answers", "policed", "lossy"]
dealt = {key: lot.sample(values * (len(KINDS) // len(values)), len(KINDS)) for key, values in NETWORKS.items()}
dealt["echo"] = random.Random(sys.argv[1]).sample(ECHOES * 5, len(KINDS))
for n, kind in enumerate(KINDS):
    show(n + 1, kind, {key: values[n] for key, values in dealt.items()})

# The further kinds have their own random stream, so that a change to either list leaves the other's scenarios alone.
lot.seed(f"further {sys.argv[1]}")
for n, kind in enumerate(FURTHER_KINDS, len(KINDS) + 1):
    show(n, kind, {key: lot.choice(values) for key, values in (NETWORKS | {"echo": ECHOES + ["silent"]}).items()})
