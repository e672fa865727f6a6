"""Builds the network namespaces of one run: internet - edge - access - customer. This process runs in edge."""
import contextlib
import ctypes
import json
import os
import subprocess
import threading
import time

HOSTS = {
    "web": "203.0.113.10",
    "office": "203.0.113.20",
    "store": "203.0.113.30",
    "test": "203.0.113.40",
    "resolver": "203.0.113.53",
}
PEERS = [f"10.{n}.7.7" for n in range(1, 251)]  # Other addresses in 10.0.0.0/8 do not respond.
LINK = "192.0.2.1"  # the customer's end of the link
TARGETS = HOSTS | {"all": "203.0.113.0/24", "link": LINK}
# ECHO holds the nftables statements that the customer's router applies to echo requests, before and during the event.
ECHO = {
    "answers": ("accept", "accept"),
    "silent": ("drop", "drop"),
    "policed": ("limit rate over 5/second burst 5 packets drop",) * 2,
    "lossy": ("numgen random mod 100 < 3 drop",) * 2,
    # The router's CPU is overloaded, or other traffic exhausts its ICMP policer.
    "swamped": (
        "accept",
        "numgen random mod 100 < 40 drop",
    ),
}
libc = ctypes.CDLL(None, use_errno=True)


@contextlib.contextmanager
def inside(name):
    """Moves the calling thread into a network namespace, where it then creates its sockets and child processes."""

    def enter(file):
        if libc.setns(file.fileno(), 0):
            raise OSError(ctypes.get_errno(), "setns")

    with open("/proc/thread-self/ns/net") as home, open(f"/run/netns/{name}") as there:
        enter(there)
        try:
            yield
        finally:
            enter(home)


def sh(where, script, text=None):
    with inside(where):
        return subprocess.run(["sh", "-ec", script], input=text, stdout=subprocess.PIPE, text=True, check=True).stdout


def start(where, log, *command):
    with inside(where), open(log + ".log", "a") as out:
        return subprocess.Popen([str(c) for c in command], stdin=subprocess.DEVNULL, stdout=out, stderr=out)


def thread(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def until(what, test, seconds=60):
    deadline = time.time() + seconds
    while not test():
        if time.time() > deadline:
            raise TimeoutError(what)
        time.sleep(0.3)


def answer_echo(statement):
    """Applies an nftables statement to the echo requests that reach the customer's router.

    The benchmark's own pings are exempt. They are sent with a TTL of 20, and arrive with 19.
    """
    sh(
        "customer",
        "nft -f -",
        f"""table ip router
    flush table ip router
    table ip router {{
        chain input {{
            type filter hook input priority 0
            icmp type echo-request ip ttl != 19 {statement}
        }}
    }}""",
    )


def limit_sessions(rate):
    """Adds a stateful firewall behind the customer's router, which opens at most rate sessions per second."""
    sh(
        "customer",
        "nft -f -",
        f"""table ip firewall {{
        limit sessions {{ rate over {rate}/second burst {rate // 10} packets; }}
        chain inbound {{
            type filter hook prerouting priority 10
            iifname eth0 ip daddr != {LINK} ct state new,invalid limit name sessions drop
        }}
        chain outbound {{
            type filter hook output priority 10
            oifname eth0 ip saddr != {LINK} ct state new limit name sessions drop
        }}
    }}""",
    )


def shape_inbound(s):
    """Limits the rate toward the customer, with the kind of queue that the scenario names."""
    # The kernel counts the 14 octets of the Ethernet header. The checksum, preamble and inter-frame gap add 24.
    framing = "overhead 24" if s["framing"] == "ethernet" else "overhead -14"
    root = f"tc qdisc add dev line root handle 1: stab {framing}"
    rate = f"{s['line']}mbit"
    burst = f"{s['line']}kb"
    packets = round(s["line"] * s["queue_ms"] / 12)  # A packet of 1,500 octets takes 12 ms at 1 Mbit/s.
    if s["queue"] == "icmp-first":
        # Class 1:10 carries ICMP to the link's address, and is served before class 1:20.
        sh(
            "access",
            f"""{root} htb default 20
            tc class add dev line parent 1: classid 1:1 htb rate {rate} burst {burst} cburst {burst} quantum 1600
            tc class add dev line parent 1:1 classid 1:10 htb rate 500kbit ceil {rate} prio 0 quantum 1600
            tc class add dev line parent 1:1 classid 1:20 htb rate 500kbit ceil {rate} cburst {burst} prio 1 quantum 1600
            tc qdisc add dev line parent 1:20 handle 20: pfifo limit {packets}
            nft add table ip qos
            nft add chain ip qos classify '{{ type filter hook forward priority 0; }}'
            nft add rule ip qos classify ip protocol icmp ip daddr {LINK} meta priority set 0x10010""",
        )
        return
    if s["queue"] == "policer":
        # A policer has a token bucket instead of a queue. The remaining queue holds one packet.
        burst = packets * 1500
    queues = {
        "packets": f"pfifo limit {packets}",
        "bytes": f"bfifo limit {packets * 1500}",
        "policer": "bfifo limit 1600",
    }
    sh(
        "access",
        f"""{root} tbf rate {rate} burst {burst} latency 50ms
        tc qdisc add dev line parent 1:1 handle 10: {queues[s['queue']]}""",
    )


def shape_outbound(s):
    """Limits the rate from the customer, if the scenario has large outbound transfers."""
    shaper = "tc qdisc add dev eth0 root tbf"
    if s["upload"]:
        sh("customer", f"{shaper} rate {s['line']}mbit burst {s['line']}kb latency {s['queue_ms']}ms")
    elif s["download_mb"]:
        # Without pacing, downloads would arrive in bursts and get far fewer acknowledgements than on a real line.
        sh("customer", f"{shaper} rate {3 * s['line']}mbit burst 5kb latency 100ms")


def build(s):
    if os.getpid() != 1 or subprocess.check_output(["ip", "route", "show", "table", "all"]).strip():
        raise SystemExit("not in new namespaces: use run.py")
    if s["nat"]:
        HOSTS["office"] = TARGETS["office"] = LINK
    subprocess.run("mount -t tmpfs none /run && ip netns attach edge 1", shell=True, check=True)
    for name in ("internet", "access", "customer"):
        sh("edge", f"ip netns add {name}")
    for name in ("internet", "edge", "access", "customer"):
        sh(
            name,
            """ip link set lo up
            sysctl -qw net.ipv6.conf.default.disable_ipv6=1 net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.default.rp_filter=0 \
                net.ipv4.tcp_no_metrics_save=1 net.ipv4.tcp_syncookies=1""",
        )
    cables = [
        (("internet", "eth0", "192.0.2.64"), ("edge", "transit", "192.0.2.65")),
        (("edge", "core", "192.0.2.66"), ("access", "core", "192.0.2.67")),
        (("access", "line", "192.0.2.0"), ("customer", "eth0", LINK)),
    ]
    for a, b in cables:
        sh(
            a[0],
            f"ip link add {a[1]} address 02:00:00:00:00:01 type veth peer name {b[1]} address 02:00:00:00:00:02 netns {b[0]}",
        )
        for (name, device, address), other, mac in ((a, b, 2), (b, a, 1)):
            sh(
                name,
                f"""ip addr add {address}/31 dev {device}
                ip link set {device} gso_max_segs 1 up
                ethtool -K {device} gro off gso off tso off tx-udp-segmentation off
                ip neigh add {other[2]} lladdr 02:00:00:00:00:0{mac} dev {device}""",
            )
    sh("internet", "ip -batch -", "".join(f"addr add {p}/32 dev lo\n" for p in PEERS))
    for prefix in ("203.0.113.0/24", "192.0.2.0/31"):
        sh("internet", f"ip route add {prefix} via 192.0.2.65 src {PEERS[0]} congctl {s['tcp']}")
    sh("customer", "ip -batch -", "".join(f"addr add {h}/32 dev lo\n" for h in HOSTS.values()))
    sh(
        "customer",
        f"""ip route add 10.0.0.0/8 via 192.0.2.0 src {HOSTS['office']} congctl {s['tcp']}
        ip route add 192.0.2.64/26 via 192.0.2.0""",
    )
    answer_echo(ECHO[s["echo"]][0])
    sh(
        "edge",
        """sysctl -qw net.ipv4.ip_forward=1 net.ipv4.ping_group_range="0 0"
        ip route add 10.0.0.0/8 via 192.0.2.64
        ip route add 203.0.113.0/24 via 192.0.2.67
        ip route add 192.0.2.0/31 via 192.0.2.67""",
    )
    sh(
        "access",
        f"""sysctl -qw net.ipv4.ip_forward=1
        ip route add 203.0.113.0/24 via {LINK}
        ip route add 10.0.0.0/8 via 192.0.2.66
        ip tuntap add delay mode tun
        ip link set delay txqueuelen 4000 up
        ip rule add iif line to 10.0.0.0/8 table 7
        ip route add blackhole 10.0.0.0/8 table 7""",
    )
    sh("access", "ip -batch -", "".join(f"route add {p} dev delay table 7\n" for p in PEERS))
    shape_inbound(s)
    shape_outbound(s)
    if s["firewall"]:
        limit_sessions(s["firewall"])
    start("access", "delay", "../delay", "delay", s["rtt_ms"])
    sh(
        "edge",
        "nft -f -",
        """table ip evidence {
        counter offered {}
        counter all_tcp {}
        counter usual_tcp {}
        counter web_acks {}
        counter web_syns {}
        chain count {
            type filter hook prerouting priority -500
            iifname != transit return
            counter name offered
            ip protocol != tcp return
            counter name all_tcp
            ip saddr & 0.0.255.255 != 0.0.7.7 return
            ip daddr 203.0.113.20 counter name usual_tcp
            ip daddr 203.0.113.30 tcp dport 5201 counter name usual_tcp
            ip daddr 203.0.113.10 ip length < 100 tcp flags == ack counter name web_acks
            ip daddr 203.0.113.10 tcp flags == syn counter name web_syns
        }
    }""",
    )


def counters():
    """Returns the counters that a controller could derive from flow data and from the customer's port."""
    script = "nft -j list counters table ip evidence; date +%s.%N; tc -n access -s -j qdisc show dev line"
    flows, at, port = sh("edge", script).splitlines()
    out = {"at": float(at)}
    for entry in json.loads(flows)["nftables"]:
        if "counter" in entry:
            out[entry["counter"]["name"]] = entry["counter"]["bytes"]
            out[entry["counter"]["name"] + "_packets"] = entry["counter"]["packets"]
    queue = json.loads(port)[0]
    return out | {"line": queue["bytes"], "sent": queue["packets"], "discards": queue["drops"]}
