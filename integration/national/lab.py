"""One node, its collector, BIRD routers, a pager and the providers' webhooks, on the loopback interface of an empty network namespace."""
import functools
import http.server
import itertools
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
from exporters import ROUTER
from model import Circuit, Network

NODE_ADDRESS = "192.0.2.1"
SECRETS = "secrets: {transit-a: transit-a.url, transit-b: transit-b.url}"
ALERTS = 'alerts: {alertmanager: ["http://127.0.0.1:9093"]}'
NODE = f"""{{node: n1, data_dir: data, bgp: {{asn: 65001, router_id: 192.0.2.1, local_address: 192.0.2.1, upstream_address: 192.0.2.201}},
  speaker: {{process: in-process}}, {ALERTS}, {SECRETS},
  flows: {{collector: {{url: "http://127.0.0.1:7490"}}}}}}"""
COLLECTOR_OPTIONS = f"--detect --data flows --from {ROUTER} --server 127.0.0.1:7400 --tls-dir data/pki/detector"
BIRD = """log stderr all; protocol device {} flow4 table rules4; flow6 table rules6;
    template bgp session { multihop; strict bind; connect delay time 1; }\n"""
LAST_LINE = re.compile(r"\d{4} ")  # In BIRD's answers, all other lines have a hyphen after their code, or no code.

FILTER_LINE = re.compile(r"^\s*(dst \S+.*?) => (?:discard|rate ([\d.]+)([kMG]?)bps)", re.MULTILINE)
UNITS = {"": 1, "k": 1e3, "M": 1e6, "G": 1e9}


def tag(circuit: Circuit) -> int:
    """Returns the second half of the community that marks a blackhole for this circuit's provider."""
    return 9001 + circuit.asn - model.TRANSIT_A.asn


def edge_config(network: Network) -> Iterator[str]:
    yield """router id 192.0.2.11; protocol static { ipv4; route 192.0.2.66/32 blackhole; } protocol static { ipv6; route 100::1/128 blackhole; }
        protocol bgp from session { local 192.0.2.11 as 65001; neighbor 192.0.2.1 as 65001; passive; flow4 { import all; }; flow6 { import all; }; }
        protocol bgp from session { local 192.0.2.31 as 65001; neighbor 192.0.2.201 as 65001; passive; ipv4 { import all; }; ipv6 { import all; }; }"""
    for circuit in network.circuits:
        export = f"""import none; export filter {{ if (65001,{tag(circuit)}) !~ bgp_community then reject;
            bgp_community.empty; bgp_community.add((65535,666)); accept; }};"""
        yield f"""protocol bgp from session {{ local {circuit.link[2]} as 65001; neighbor {circuit.link[1]} as {circuit.asn};
            interpret communities off; ipv4 {{ {export} }}; ipv6 {{ next hop address 3fff::2; {export} }}; }}"""


def provider_config(circuit: Circuit) -> Iterator[str]:
    """Yields the configuration of a provider, which accepts only the rules inside the network's registered aggregates."""
    rules, rules6 = (
        f"import where net.dst ~ [ {aggregate}+ ]; export none; import limit 25 action block;"
        for aggregate in (model.AGGREGATE, model.AGGREGATE6)
    )
    blackholes = "(65535,666) ~ bgp_community; export none; import limit 100 action block;"
    yield f"""router id {circuit.link[1]};
        protocol bgp from session {{ local {circuit.flowspec_peer} as {circuit.asn}; neighbor 192.0.2.1 as 65001; passive;
          flow4 {{ {rules} }}; flow6 {{ {rules6} }}; }}
        protocol bgp from session {{ local {circuit.link[1]} as {circuit.asn}; neighbor {circuit.link[2]} as 65001; passive;
          ipv4 {{ import where net.len = 32 && {blackholes} }};
          ipv6 {{ next hop address 3fff::1; import where net.len = 128 && {blackholes} }}; }}"""


def transit_documents(network: Network) -> Iterator[str]:
    """Yields the documents that docs/guide/providers.md and docs/guide/whole-network.md ask for."""
    families = "families: [ipv4, ipv6]" if network.dual_stack else "families: [ipv4]"
    yield f"""{{kind: Router, name: edge1, address: {ROUTER}, asn: 65001, group: edge, {families}, validation: ibgp-9117,
        profile: junos-mx, accept_untested: true, max_prefix: 3000}}"""
    for circuit in network.circuits:
        peer = f"{circuit.name}-flowspec" if network.flowspec else ""
        if peer:
            yield f"""{{kind: Router, name: {peer}, provider: true, address: {circuit.flowspec_peer}, asn: {circuit.asn}, multihop: 8,
                group: edge, {families}, validation: disabled-by-import-policy, profile: generic, accept_untested: true, max_prefix: 25}}"""
        upstream = f"kind: Upstream, name: {circuit.name}, asn: {circuit.asn}, capacity: 10Gbps, flowspec: [{peer}]"
        upstream += f", request_webhook: {circuit.name}, circuit_id: C-{circuit.interface}, reply_to: noc@example.net"
        if network.minimal:
            yield f'{{{upstream}, routers: [{{router: edge1, interface: "{circuit.interface}"}}]}}'
            continue
        # The collector names a router by its exporter's address, which differs from that of edge1-upstream.
        interface = f', interface: "{ROUTER} {circuit.interface}"' if len(network.circuits) > 1 else ""
        neighbours = [circuit.link[1], *["3fff::1"] * network.dual_stack]
        routers = ", ".join(f'{{router: edge1-upstream, neighbour: "{n}"{interface}}}' for n in neighbours)
        yield f"""{{{upstream}, routers: [{routers}],
            tag: "65001:{tag(circuit)}", communities: ["65535:666"], max_routes: 100}}"""
    if network.minimal:
        return
    discard_ipv6 = ', discard_ipv6: "100::1"' * network.dual_stack
    yield f"""{{kind: Router, name: edge1-upstream, address: 192.0.2.31, asn: 65001, {families}, carries: upstream,
        discard_ipv4: 192.0.2.66{discard_ipv6}, max_prefix: 100}}"""
    names = ", ".join(circuit.name for circuit in network.circuits)
    yield f"""{{kind: Policy, name: floods, priority: 30, vectors: [udp_flood, dns_amplification, ntp_amplification], lifetime: 1h,
        ladder: [{{action: {{discard: true}}}}, {{action: {{upstream: [{names}]}}, after: 10s, min_confidence: 0.5}}]}}"""
    yield f"{{kind: Network, name: national, aggregates: {prefixes(network, model.AGGREGATE, model.AGGREGATE6)}}}"


def prefixes(network: Network, *candidates: model.Prefix) -> str:
    """Returns a YAML list of the candidates whose address family the network has."""
    return json.dumps([str(prefix) for prefix in candidates if prefix.version == 4 or network.dual_stack])


def customer_documents(network: Network) -> Iterator[str]:
    """Yields the documents that docs/guide/customers.md asks for."""
    backbone = prefixes(network, model.BACKBONE, model.BACKBONE6, *(circuit.link for circuit in network.circuits))
    yield f"{{kind: ProtectedBlock, name: backbone, purpose: infrastructure, prefixes: {backbone}}}"
    block = "" if network.links_inside else ", block: links"
    if block:
        yield f"{{kind: ProtectedBlock, name: links, purpose: link-block, prefixes: {prefixes(network, model.LINKS, model.LINKS6)}}}"
    for c in model.CUSTOMERS:
        links = f"{{prefix: {network.link(c)}{block}, state: {'in-use' if c in model.NAT_CUSTOMERS else 'clean'}}}"
        links += f', {{prefix: "{model.LINK6_OF[c]}", block: links, state: clean}}' * network.dual_stack
        official = prefixes(network, model.PREFIX_OF[c], model.PREFIX6_OF[c])
        yield f"{{kind: Customer, id: c{c}, name: Customer {c}, official: {official}, links: [{links}], capacity: 1Gbps}}"


def translate(component: str) -> str:
    """Translates one component of a rule from BIRD's syntax to tidegate's."""
    name, value = re.fullmatch(r"(tcp flags|next header|icmp \w+|\w+) (.*)", component.strip()).groups()
    if name in ("dst", "src"):
        return f"{name} {value}"
    value = re.sub(r"\b0x0/", "!any:", value.replace("!0x0/", "any:").replace("!!", "any:"))
    for old, new in (r"/0x\w+| ", ""), (r"\.\.|_", "-"), ("&&", "&"), (r"\|\||,", "|"):
        value = re.sub(old, new, value)
    return {"length": "len", "fragment": "frag", "next header": "proto"}.get(name, name.replace(" ", "-")) + " " + value


@functools.cache
def parse_rule(match: str, action: str) -> model.Rule:
    """Parses a rule from BIRD's table. Its action is a rate in bytes, as a floating-point number (RFC 8955)."""
    rate = struct.unpack("!f", int(action, 16).to_bytes(4))[0]
    return model.Rule(" ".join(map(translate, match.split(";"))), 8 * rate, flowspec=True)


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


class ProviderDesk(http.server.BaseHTTPRequestHandler):
    """Stands in for the providers' webhooks. A provider applies every filter in the text at once, outside its FlowSpec quota."""

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.filters[self.path.lstrip("/")] |= {
            model.Rule(match, float(rate or 0) * UNITS[unit])
            for match, rate, unit in FILTER_LINE.findall(request["text"])
        }
        self.send_response_only(200)
        self.end_headers()


class Lab:
    """Starts and queries the processes. They run in the current directory, which also holds their logs.

    They end with the caller, which must be the first process of a PID namespace.
    """

    def __init__(self, binary: Path, network: Network):
        self.binary, self.network = binary, network
        self.host, self.admin = (NODE_ADDRESS, "admin") if network.minimal else ("127.0.0.1", "data/pki/admin")
        self.pages: dict[str, tuple[float, dict]] = {}
        self.filters: dict[str, model.Rules] = {circuit.name: frozenset() for circuit in network.circuits}

    def start(self) -> None:
        if [name for _, name in socket.if_nameindex()] != ["lo"]:
            raise RuntimeError("the network namespace is not empty")
        network, addresses = self.network, [NODE_ADDRESS, "192.0.2.201", ROUTER, "192.0.2.31"]
        addresses += [str(a) for circuit in network.circuits for a in (*circuit.link.hosts(), circuit.flowspec_peer)]
        script = "link set lo up\n" + "".join(f"address add {address}/32 dev lo\n" for address in addresses)
        subprocess.run(["ip", "-batch", "-"], input=script, text=True, check=True)
        pager = http.server.HTTPServer(("127.0.0.1", 9093), Pager)
        pager.pages = self.pages
        threading.Thread(target=pager.serve_forever, daemon=True).start()
        desk = http.server.HTTPServer(("127.0.0.1", 9094), ProviderDesk)
        desk.filters = self.filters
        threading.Thread(target=desk.serve_forever, daemon=True).start()
        routers = {"edge": edge_config(network)} | {c.name: provider_config(c) for c in network.circuits}
        for name, config in routers.items():
            Path(f"{name}.conf").write_text(BIRD + "\n".join(config))
            self.spawn(name, "bird", "-f", "-c", f"{name}.conf", "-s", f"{name}.sock")
        collector_options = self.configure()
        self.spawn("node", self.binary, "serve", "--config", "node.yaml")
        wait_for("the node", lambda: self.cli("customer", "list", "--consistent", check=False).returncode == 0)
        documents = self.cli("policy", "defaults").stdout, *transit_documents(network), *customer_documents(network)
        Path("inventory.yaml").write_text("\n---\n".join(documents))
        applied = self.cli("apply", "-f", "inventory.yaml", check=False)
        Path("apply.log").write_text(applied.stdout + applied.stderr)
        applied.check_returncode()
        self.spawn("collector", self.binary, "flows", *collector_options.split())
        sessions = 1 + (not network.minimal) + len(network.circuits) * (2 + network.flowspec)
        wait_for("BGP", lambda: sum(self.birdc(r, "show protocols").count("Established") for r in routers) == sessions)

    def configure(self) -> str:
        """Writes the node's config file, and returns the collector's options."""
        for circuit in model.TRANSIT_A, model.TRANSIT_B:
            secret = Path(f"{circuit.name}.url")
            secret.touch(0o600)
            secret.write_text(f"http://127.0.0.1:9094/{circuit.name}")
        if not self.network.minimal:
            Path("node.yaml").write_text(NODE)
            return COLLECTOR_OPTIONS
        flags = f"--dir . --name n1 --asn 65001 --address {NODE_ADDRESS} --exporter {ROUTER}"
        subprocess.run([self.binary, "init", *flags.split()], capture_output=True, timeout=60, check=True)
        with open("node.yaml", "a") as config:
            print(ALERTS, SECRETS, sep="\n", file=config)
        return json.loads(Path("flows.env").read_text().removeprefix("OPTIONS="))

    def spawn(self, name: str, *command: str | Path) -> None:
        with open(f"{name}.log", "w") as log:
            subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)

    def cli(self, *args: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        command = [self.binary, "--server", f"{self.host}:7400", "--tls-dir", self.admin, *args]
        return subprocess.run(command, capture_output=True, text=True, timeout=60, check=check)

    def transcribe(self, log: str, *args: str) -> str:
        """Runs a command, appends it and its output to a log, and returns its standard output."""
        done = self.cli(*args, check=False)
        with open(log, "a") as file:
            print("$ tidegate", *args, f"\n{done.stdout}{done.stderr}", file=file)
        return done.stdout

    def birdc(self, router: str, command: str) -> str:
        """Returns a router's answer, or "" if it is not up yet. Using its socket is much cheaper than starting birdc."""
        with socket.socket(socket.AF_UNIX) as connection, connection.makefile() as lines:
            connection.settimeout(10)
            if connection.connect_ex(f"{router}.sock"):
                return ""
            lines.readline()  # This is the greeting.
            connection.sendall(f"{command}\n".encode())
            answer = "".join(itertools.takewhile(lambda line: not LAST_LINE.match(line), lines))
        return re.sub(r"^(\d{4}-| )", "", answer, flags=re.M)

    def rules(self, router: str) -> model.Rules:
        """Returns the FlowSpec rules in a router's tables."""
        tables = self.birdc(router, "show route table rules4 table rules6 all")
        routes = re.findall(r"flow[46] \{(.*?); \}.*?\(generic, 0x8006\w+, (\w+)\)", tables, re.S)
        return frozenset(parse_rule(match, action) for match, action in routes)

    def blackholes(self, provider: str) -> model.Rules:
        """Returns the blackhole routes in a provider's tables, as rules."""
        routes = re.findall(r"^[\da-f.:]+/\d+", self.birdc(provider, "show route table master4 table master6"), re.M)
        return frozenset(model.Rule(f"dst {prefix}") for prefix in routes)
