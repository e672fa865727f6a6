"""One node, its collector, two BIRD routers and a pager, on the loopback interface of an empty network namespace."""
import http.server
import json
import re
import socket
import struct
import subprocess
import threading
import time
from pathlib import Path
from typing import Callable, Iterator

import model

ADDRESSES = "192.0.2.1", "192.0.2.201", "192.0.2.11", "192.0.2.31", "198.51.100.1", "198.51.100.2", "198.51.100.9"
NODE = """{node: n1, data_dir: data, bgp: {asn: 65001, router_id: 192.0.2.1, local_address: 192.0.2.1, upstream_address: 192.0.2.201},
  speaker: {process: in-process}, alerts: {alertmanager: ["http://127.0.0.1:9093"]}, flows: {collector: {url: "http://127.0.0.1:7490"}}}"""
BIRD = "log stderr all; protocol device {} flow4 table rules; template bgp session { multihop; strict bind; connect delay time 1; }\n"
ROUTERS = {
    "edge": """router id 192.0.2.11; protocol static { ipv4; route 192.0.2.66/32 blackhole; }
        protocol bgp from session { local 192.0.2.11 as 65001; neighbor 192.0.2.1 as 65001; passive; flow4 { import all; }; }
        protocol bgp from session { local 192.0.2.31 as 65001; neighbor 192.0.2.201 as 65001; passive; ipv4 { import all; }; }
        protocol bgp from session { local 198.51.100.2 as 65001; neighbor 198.51.100.1 as 64510; interpret communities off;
          ipv4 { import none; export filter { if (65001,9001) !~ bgp_community then reject;
            bgp_community.empty; bgp_community.add((65535,666)); accept; }; }; }""",
    "provider": """router id 198.51.100.1;
        protocol bgp from session { local 198.51.100.9 as 64510; neighbor 192.0.2.1 as 65001; passive;
          flow4 { import all; export none; import limit 25 action block; }; }
        protocol bgp from session { local 198.51.100.1 as 64510; neighbor 198.51.100.2 as 65001; passive;
          ipv4 { import where net.len = 32 && (65535,666) ~ bgp_community; export none; import limit 100 action block; }; }""",
}


def inventory(flowspec: bool) -> Iterator[str]:
    """Yields the documents that docs/guide/whole-network.md and docs/guide/customers.md ask for."""
    yield """{kind: Router, name: edge1, address: 192.0.2.11, asn: 65001, group: edge, families: [ipv4], validation: ibgp-9117,
        profile: junos-mx, accept_untested: true, max_prefix: 3000}"""
    yield """{kind: Router, name: edge1-upstream, address: 192.0.2.31, asn: 65001, families: [ipv4], carries: upstream,
        discard_ipv4: 192.0.2.66, max_prefix: 100}"""
    if flowspec:
        yield """{kind: Router, name: transit-a-flowspec, provider: true, address: 198.51.100.9, asn: 64510, multihop: 8, group: edge,
            families: [ipv4], validation: disabled-by-import-policy, profile: generic, accept_untested: true, max_prefix: 25}"""
    yield f"""{{kind: Upstream, name: transit-a, asn: 64510, capacity: 10Gbps, routers: [{{router: edge1-upstream, neighbour: 198.51.100.1}}],
        tag: "65001:9001", communities: ["65535:666"], max_routes: 100, flowspec: [{"transit-a-flowspec" if flowspec else ""}], merge_rules: true}}"""
    yield """{kind: Policy, name: floods, priority: 30, vectors: [udp_flood, dns_amplification, ntp_amplification], lifetime: 1h,
        ladder: [{action: {discard: true}}, {action: {upstream: transit-a}, after: 10s, min_confidence: 0.5}]}"""
    yield f"{{kind: Network, name: national, aggregates: [{model.AGGREGATE}]}}"
    yield f"{{kind: ProtectedBlock, name: links, purpose: link-block, prefixes: [{model.LINKS}]}}"
    yield f"{{kind: ProtectedBlock, name: backbone, purpose: infrastructure, prefixes: [{model.BACKBONE}, {model.TRANSIT_LINK}]}}"
    for c in model.CUSTOMERS:
        link = (
            f"{{prefix: {model.LINK_OF[c]}, block: links, state: {'in-use' if c in model.NAT_CUSTOMERS else 'clean'}}}"
        )
        yield f"{{kind: Customer, id: c{c}, name: Customer {c}, official: [{model.PREFIX_OF[c]}], links: [{link}], capacity: 1Gbps}}"


def translate(component: str) -> str:
    """Translates one component of a rule from BIRD's syntax to tidegate's."""
    name, value = re.fullmatch(r"(tcp flags|icmp \w+|\w+) (.*)", component.strip()).groups()
    value = re.sub(r"\b0x0/", "!any:", value.replace("!0x0/", "any:"))
    for old, new in (r"/0x\w+| ", ""), (r"\.\.|_", "-"), ("&&", "&"), (r"\|\||,", "|"):
        value = re.sub(old, new, value)
    return {"length": "len", "fragment": "frag"}.get(name, name.replace(" ", "-")) + " " + value


def wait_for(what: str, ready: Callable[[], bool]) -> None:
    for _ in range(60):
        if ready():
            return
        time.sleep(1)
    raise RuntimeError(f"{what} did not come up")


class Pager(http.server.BaseHTTPRequestHandler):
    """Stands in for Alertmanager, and keeps each page with the time of its first arrival."""

    def do_POST(self) -> None:
        for alert in json.loads(self.rfile.read(int(self.headers["Content-Length"]))):
            if alert["labels"].get("severity") == "page":
                self.server.pages.setdefault(
                    json.dumps([alert["labels"], alert["startsAt"]]), (time.monotonic(), alert)
                )
        self.send_response_only(200)
        self.end_headers()


class Lab:
    """Starts and queries the processes. They run in the current directory, which also holds their logs."""

    def __init__(self, binary: Path):
        self.binary, self.children, self.pages = binary, [], {}

    def start(self, flowspec: bool) -> None:
        if [name for _, name in socket.if_nameindex()] != ["lo"]:
            raise RuntimeError("the network namespace is not empty")
        script = "link set lo up\n" + "".join(f"address add {address}/32 dev lo\n" for address in ADDRESSES)
        subprocess.run(["ip", "-batch", "-"], input=script, text=True, check=True)
        pager = http.server.HTTPServer(("127.0.0.1", 9093), Pager)
        pager.pages = self.pages
        threading.Thread(target=pager.serve_forever, daemon=True).start()
        for name, config in ROUTERS.items():
            Path(f"{name}.conf").write_text(BIRD + config)
            self.spawn(name, "bird", "-f", "-c", f"{name}.conf", "-s", f"{name}.sock")
        Path("node.yaml").write_text(NODE)
        self.spawn("node", self.binary, "serve", "--config", "node.yaml")
        wait_for("the node", lambda: self.cli("customer", "list", "--consistent", check=False).returncode == 0)
        Path("inventory.yaml").write_text("\n---\n".join([self.cli("policy", "defaults").stdout, *inventory(flowspec)]))
        self.cli("apply", "-f", "inventory.yaml")
        self.spawn(
            "collector",
            self.binary,
            "flows",
            "--detect",
            "--data",
            "flows",
            "--from",
            "192.0.2.11",
            "--server",
            "127.0.0.1:7400",
            "--tls-dir",
            "data/pki/detector",
        )
        wait_for(
            "BGP",
            lambda: sum(self.birdc(name, "show protocols").count("Established") for name in ROUTERS) == 4 + flowspec,
        )

    def stop(self) -> None:
        for child in self.children:
            child.kill()
            child.wait()

    def spawn(self, name: str, *command: str | Path) -> None:
        with open(f"{name}.log", "w") as log:
            self.children.append(subprocess.Popen(command, stdout=log, stderr=log))

    def cli(self, *args: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        command = [self.binary, "--server", "127.0.0.1:7400", "--tls-dir", "data/pki/admin", *args]
        return subprocess.run(command, capture_output=True, text=True, timeout=60, check=check)

    def birdc(self, router: str, command: str) -> str:
        return subprocess.run(
            ["birdc", "-s", f"{router}.sock", command], capture_output=True, text=True, timeout=10
        ).stdout

    def rules(self, router: str) -> frozenset[model.Rule]:
        """Returns the FlowSpec rules in a router's table. Their action is a rate in bytes, as a floating-point number (RFC 8955)."""
        routes = re.findall(
            r"flow4 \{(.*?); \}.*?\(generic, 0x8006\w+, (\w+)\)", self.birdc(router, "show route table rules all"), re.S
        )
        return frozenset(
            model.Rule(
                " ".join(map(translate, match.split(";"))), 8 * struct.unpack("!f", int(rate, 16).to_bytes(4))[0]
            )
            for match, rate in routes
        )

    def blackholes(self) -> frozenset[model.Rule]:
        """Returns the blackhole routes in the provider's table, as rules."""
        return frozenset(
            model.Rule(f"dst {prefix}")
            for prefix in re.findall(r"^[\d.]+/\d+", self.birdc("provider", "show route"), re.M)
        )
