"""Runs one scenario with one defence, and writes result.json.

run.py starts this script in new namespaces, in a directory that contains job.json.
"""
import ctypes
import http.server
import json
import os
import random
import re
import socket
import statistics
import struct
import subprocess
import time
from pathlib import Path

import network
from network import HOSTS, PEERS, TARGETS, start, thread, until

s = json.loads(Path("job.json").read_text())
# Load libcurl before Python loads the system's OpenSSL, so that a custom libcurl can use its own OpenSSL.
ctypes.CDLL(s["curl"])
import users  # noqa: E402 (it loads OpenSSL)

SCALE = s["capacity"] / s["line"]
FRAMING = 38 if s["framing"] == "ethernet" else 0
UPLOAD_PORT = 5299  # The other transfers of the event use the ports from 5300.
os.environ.update(TIDEGATE_SERVER="127.0.0.1:7400", TIDEGATE_TLS_DIR="data/pki/admin", HOME=os.getcwd(), GOMAXPROCS="1")


def tidegate(*arguments, check=True):
    done = subprocess.run([s["binary"], *arguments], capture_output=True, text=True)
    if check and done.returncode:
        raise RuntimeError(done.stdout + done.stderr)
    return done


def scale_rates(update):
    """Divides the rate limits in the body of a BGP UPDATE by SCALE (RFC 8955 sections 7.1 and 7.2)."""
    at = 4 + int.from_bytes(update[:2])
    end = at + int.from_bytes(update[at - 2 : at])
    while at < end:
        value = at + (4 if update[at] & 0x10 else 3)
        after = value + int.from_bytes(update[at + 2 : value])
        if update[at + 1] == 16:
            for i in range(value, after, 8):
                if update[i : i + 2] in (b"\x80\x06", b"\x80\x0c"):
                    struct.pack_into("!f", update, i + 4, struct.unpack_from("!f", update, i + 4)[0] / SCALE)
        at = after


def relay(listener):
    def copy(source, sink):
        stream = source.makefile("rb")
        while header := stream.read(19):
            body = bytearray(stream.read(int.from_bytes(header[16:18]) - 19))
            if header[18] == 2:
                scale_rates(body)
            sink.sendall(header + body)
        sink.shutdown(socket.SHUT_RDWR)

    while True:
        node, _ = listener.accept()
        edge = socket.create_connection(("127.0.0.1", 1179))
        thread(copy, node, edge)
        thread(copy, edge, node)


def edge_status():
    with socket.socket(socket.AF_UNIX) as c:
        c.connect("/run/edge.sock")
        return json.load(c.makefile())


class Pager(http.server.BaseHTTPRequestHandler):
    """A fake Alertmanager that records when each alert with severity page first arrived."""

    first = {}

    def do_POST(self):
        for alert in json.loads(self.rfile.read(int(self.headers["Content-Length"]))):
            name = alert["labels"]["alertname"]
            if alert["labels"].get("severity") == "page" and name not in self.first:
                self.first[name] = time.time()
                with open("pages.log", "a") as log:
                    print(json.dumps(alert), file=log)
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        pass


def edge():
    interface = "transit" if s["enforces"] or s["defence"] == "reference" else "core"
    Path("edge.yaml").write_text(
        f"{{listen: '127.0.0.1:1179', asn: 65010, router_id: 192.0.2.65, interfaces: [{interface}], socket: /run/edge.sock}}"
    )
    daemon = start("edge", "edge", s["binary"], "lab", "edge", "-c", "edge.yaml")
    until("edge", Path("/run/edge.sock").exists)
    return daemon


def control_plane():
    if s["defence"] == "peer":
        daemons = [edge(), start("edge", "peer", "sh", "-c", s["peer"])]
        until("BGP", lambda: edge_status()["sessions"])
        return daemons
    thread(http.server.ThreadingHTTPServer(("127.0.0.1", 9093), Pager).serve_forever)
    capacity = f"capacity: {round(s['capacity'] * s['stated'])}Mbps" if s["stated"] else ""
    probes = "probes: {enabled: true}\n" if s["probes"] else ""
    # The speaker's socket is in this run's own /run, because the scenario's folder may be too long for a socket path.
    Path("node.yaml").write_text(
        """node: n1
data_dir: data
api: 127.0.0.1:7400
http: 127.0.0.1:7401
bgp: {asn: 65001, router_id: 192.0.2.100, local_address: 127.0.0.1}
speaker: {process: in-process, socket: /run/speaker.sock}
alerts: {alertmanager: ["http://127.0.0.1:9093"]}
"""
        + (
            "flows: {collector: {url: 'http://127.0.0.1:7490'}}\n" + probes + s["node"]
            if s["defence"] == "tidegate"
            else ""
        )
    )
    Path("inventory.yaml").write_text(
        f"""kind: Customer
id: university
name: University
official: [203.0.113.0/24]
links: [{{prefix: 192.0.2.0/31}}]
{capacity}
{s['customer']}
---
kind: Router
name: edge1
address: 127.0.0.2
asn: 65010
group: edge
families: [ipv4]
validation: disabled-by-import-policy
profile: {s['profile']}
accept_untested: true
max_prefix: 3000
"""
    )
    daemons = [edge(), start("edge", "node", s["binary"], "serve", "--config", "node.yaml")]
    thread(relay, socket.create_server(("127.0.0.2", 179)))
    until("node", lambda: tidegate("customer", "list", "--consistent", check=False).returncode == 0)
    Path("policies.yaml").write_text(tidegate("policy", "defaults").stdout)
    tidegate("apply", "-f", "inventory.yaml", "-f", "policies.yaml")
    until("BGP", lambda: edge_status()["sessions"])
    return daemons


def detection():
    rate = round(s["sampling"] / SCALE)
    probe = {
        "sflow": "plugins: sfprobe\nsfprobe_receiver: 127.0.0.1:6343\nsfprobe_agentip: 127.0.0.1",
        "ipfix": "plugins: nfprobe\nnfprobe_receiver: 127.0.0.1:6343\nnfprobe_version: 10\n"
        "nfprobe_timeouts: maxlife=10:general=10:tcp=10:udp=10:tcp.rst=2:tcp.fin=2:expint=1\n"
        "aggregate: src_host,dst_host,src_port,dst_port,proto,tos,tcpflags",
    }[s["export"]]
    inbound = f"dst net 203.0.113.0/24 or (dst host {network.LINK} and src net 10.0.0.0/8)"
    Path("pmacct.conf").write_text(
        f"pcap_interface: {'core' if s['filtered'] else 'transit'}\npcap_filter: {inbound}\n"
        f"sampling_rate: {rate}\nplugin_pipe_size: 16000000\n{probe}\n"
    )
    if s["defence"] == "peer":
        return [start("edge", "pmacct", "pmacctd", "-f", "pmacct.conf")]
    return [
        start(
            "edge",
            "flows",
            s["binary"],
            "flows",
            "--detect",
            "--listen",
            "127.0.0.1:6343",
            "--data",
            "flows",
            "--tls-dir",
            "data/pki/detector",
            "--sampling",
            f"127.0.0.1={round(rate * SCALE)}",
        ),
        start("edge", "pmacct", "pmacctd", "-f", "pmacct.conf"),
    ]


def flood_sources(flood, number):
    """Returns the sources of the scenario's flood with the given number.

    A flood lists its sources, or states the number of its senders. Otherwise its sources are spoofed.
    """
    if "senders" not in flood:
        return flood.get("sources", ["10.0.0.0/8"])
    generator = random.Random(f"{s['name']} {number}")
    networks = [f"10.{second}.{third}" for second in range(256) for third in range(8, 256)]
    return [f"{prefix}.9" for prefix in generator.sample(networks, flood["senders"])]


def flood_flows():
    for number, f in enumerate(s["flood"]):
        sources = flood_sources(f, number)
        sizes = f["sizes"] if "sizes" in f else range(f["between"][0], f["between"][1] + 1, 13)
        pps = f["times"] * s["line"] * 1e6 / 8 / (statistics.mean(sizes) + FRAMING)
        after = f.get("after", 0)
        if after >= s["seconds"]:
            continue
        for n, size in enumerate(sizes):
            yield {
                "class": "flood",
                "vector": f["vector"],
                "destinations": [TARGETS[f["to"]]],
                "sources": sources,
                "size": size,
                "pps": round(pps * (n + 1) / len(sizes)) - round(pps * n / len(sizes)),
                "start": f"{after * 1000 + n * 7}ms",
                "duration": f"{min(f.get('until', s['seconds']), s['seconds']) - after}s",
                **{key: f[key] for key in ("source_ports", "destination_ports", "pulse") if key in f},
            }


def packets_due(flow):
    seconds = int(flow["duration"][:-1])
    if "pulse" in flow:
        on, off = (int(flow["pulse"][key][:-1]) for key in ("on", "off"))
        seconds = seconds // (on + off) * on + min(seconds % (on + off), on)
    return flow["pps"] * seconds


def event(flows):
    network.answer_echo(network.ECHO[s["echo"]][1])
    if flows:
        Path("flood.json").write_text(json.dumps({"flows": flows}))
        start("internet", "flood", s["binary"], "lab", "traffic", "send", "--totals", "flood.json")
    for n, i in enumerate(s["iperf"]):
        flags = i.get("flags", "").split()
        if "times" in i:
            flags += [
                "-u",
                "-l",
                i["size"] - 28,
                "-b",
                int(i["times"] * s["line"] * 1e6 * (i["size"] - 28) / (i["size"] + FRAMING)),
            ]
        users.iperf_client(PEERS[100 + n], HOSTS[i["to"]], 5300 + n, s["seconds"] + 15, *flags)
    if s["upload"]:
        users.iperf_client(
            PEERS[99], HOSTS["store"], UPLOAD_PORT, s["seconds"] + 15, "-R", "-P", s["upload"], "-l", "8k"
        )
    if c := s["crowd"]:
        users.crowd(c["times"] * s["line"] * 125 / c["kb"], c["kb"], time.time() + s["seconds"])


def by_hand():
    time.sleep(2)
    for r in s["reference"]:
        action = ["--rate", f"{r['limit'] * s['capacity']:g}Mbps"] if "limit" in r else ["--discard"]
        tidegate(
            "mitigation",
            "start",
            "--target",
            TARGETS[r["to"]],
            "--match",
            r["match"],
            *action,
            "--at-once",
            "--lifetime",
            "1h",
            "--reason",
            "reference",
        )


def watch(zero, rules, stalls):
    """Records each change of the kernel's rules in rules, and this thread's scheduling delays in stalls."""
    while True:
        if s["defence"] != "none":
            heard = edge_status()["rules"] or []
            now = sorted(r["rule"] for r in heard if r["state"] in ("installed", "hitting"))
            # While a new rule is only accepted, the kernel still has the rule that it replaces.
            changing = any(r["state"] == "accepted" for r in heard)
            if not changing and now != (rules[-1][1] if rules else []):
                rules.append((round(time.time() - zero, 1), now))
        for _ in range(4):
            before = time.time()
            time.sleep(0.2)
            if before > zero:
                stalls.append(time.time() - before - 0.2)


def scores(since, end):
    found = {}
    for name, at, score in users.attempts:
        if since <= at < end:
            found.setdefault(name, []).append(score)
    return {name: min(round(100 * statistics.mean(values)), 100) for name, values in sorted(found.items())}


def evidence(a, b):
    """Returns the line's statistics between the counter readings a and b.

    Rates are in percent of the line's capacity. Discards and lost pings are in percent of the packets.
    """
    seconds = b["at"] - a["at"]
    out = {
        k: round((b[k] - a[k]) * 8 / seconds / s["line"] / 1e4, 3)
        for k in ("offered", "line", "all_tcp", "usual_tcp", "web_acks", "web_syns")
    }
    discards = b["discards"] - a["discards"]
    out["discards"] = round(100 * discards / max(discards + b["sent"] - a["sent"], 1), 1)
    for kind in ("ping", "ping-large"):
        answers = re.findall(r"\[([\d.]+)\].*icmp_seq=(\d+).*time=([\d.]+)", Path(kind + ".log").read_text())
        pings = [(int(n), float(ms)) for at, n, ms in answers if a["at"] <= float(at) < b["at"]]
        out[kind + "_loss"] = (
            round(100 - 100 * len(pings) / (pings[-1][0] - pings[0][0] + 1)) if len(pings) > 1 else 100
        )
        out[kind + "_ms"] = round(statistics.median(ms for _, ms in pings)) if pings else None
    return out


def main():
    detects = s["defence"] == "tidegate"
    os.setsid()  # The scheduler divides the CPU among sessions, so this keeps one run from starving another.
    network.build(s)
    daemons = control_plane() if s["defence"] != "none" else []
    daemons += detection() if s["defence"] in ("tidegate", "peer") else []
    users.serve(s)
    for n, i in enumerate(s["iperf"]):
        users.iperf_server(f"event{n}", HOSTS[i["to"]], 5300 + n)
    if s["upload"]:
        users.iperf_server("upload", HOSTS["store"], UPLOAD_PORT)
    calm = s["calm"] if detects else 9
    users.begin(s, calm + s["seconds"])
    zero = time.time() + calm
    rules = []
    stalls = []
    thread(watch, zero, rules, stalls)

    def at(second):
        time.sleep(max(zero + second - time.time(), 0))
        return network.counters()

    def ask():
        Path("said.json").write_text(tidegate("attack", "list", "-o", "json", check=False).stdout)
        for command in ("attack list -o wide", "attack show -o wide"):
            with open("said.log", "a") as log:
                print(
                    f"{time.time() - zero:.0f} s $ tidegate {command}\n"
                    + tidegate(*command.split(), check=False).stdout,
                    file=log,
                )

    before = evidence(at(2 - calm), at(0))
    flows = list(flood_flows())
    event(flows)
    if s["defence"] == "reference":
        by_hand()
        until("the reference rule", lambda: rules)
    first = at(s["grace"])
    if detects:
        at(s["seconds"] - 3)
        thread(ask)
    during = evidence(first, at(s["seconds"] - 1))
    last = at(s["seconds"] + (9 if s["crowd"] else users.GIVE_UP))
    metrics = network.sh("edge", "curl -qs -m 20 http://127.0.0.1:7490/metrics | tee metrics.log") if detects else ""
    users.read_iperf(s)
    result = {
        "calm": scores(zero - calm + 2, zero - 2),
        "scores": scores(zero + s["grace"], zero + s["seconds"] - 2),
        "every_10s": [scores(zero + t, zero + t + 10) for t in range(0, s["seconds"], 10)],
        "rules": [r for r in rules if r[0] < s["seconds"]],
        "before": before,
        "during": during,
        "zero": zero,
        "packets": last["offered_packets"],
        "pages": {name: round(when - zero) for name, when in Pager.first.items() if when < zero + s["seconds"]},
        "stalled": round(sum(x for x in stalls if x > 0.1) / s["seconds"], 3),
    }
    due = sum(map(packets_due, flows))
    totals = [json.loads(line) for line in Path("flood.log").read_text().splitlines()] if flows else []
    sampled = re.search(r"^tidegate_flows_received_total (\S+)", metrics, re.M)
    countable = sampled and s["export"] == "sflow" and not s["filtered"]
    faults = {
        "the exporter lost packets": countable and float(sampled[1]) * s["sampling"] / SCALE < 0.95 * result["packets"],
        "the flood fell short": sum(t["packets"] for t in totals if t["event"] == "sent") < 0.97 * due,
        "iperf3 did not start": any(
            "bits/sec" not in Path(f"event{n}.log").read_text() for n in range(len(s["iperf"]))
        ),
        "users suffered before the event": min(result["calm"].values()) < 80 and not (rules and rules[0][0] < 0),
        "an application has no score": not {"web", "browse", "dns", "bulk", "call"} <= set(result["scores"]),
        "the machine stalled": result["scores"].pop("control", 0) < 85 or result["stalled"] > 0.05,
        "a daemon ended": any(d.poll() is not None for d in daemons),
    }
    result["invalid"] = [name for name, happened in faults.items() if happened]
    Path("result.json").write_text(json.dumps(result))


main()
