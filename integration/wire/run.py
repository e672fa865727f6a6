#!/usr/bin/env python3
"""Does a customer stay online, with real applications and Linux TCP? See README.md."""
import argparse
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

HERE = Path(__file__).resolve().parent
PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
TOOLS = "cc curl ethtool gtlsclient gtlsserver ip iperf3 nft nginx openssl ping pmacctd tc unbound unshare".split()
DEFAULTS = {
    "line": 10,  # real rate of the line, in Mbit/s
    "capacity": 1000,  # rate of the line as tidegate sees it, in Mbit/s
    "sampling": 1000,  # sampling rate as tidegate sees it
    "framing": "ethernet",  # "ethernet" or "ip"
    "queue": "packets",  # a FIFO limited in "packets" or "bytes", a "policer", or "icmp-first"
    "queue_ms": 60,
    "rtt_ms": 20,
    "tcp": "cubic",  # congestion control: "cubic" or "bbr"
    "export": "sflow",  # "sflow" or "ipfix"
    "filtered": False,  # whether packets are sampled after the router's filter
    "profile": "linux-edge-pbr",
    "customer": "",  # additional lines for the Customer document
    "stated": 1,  # capacity in the inventory as a multiple of the true one; 0 omits it
    "node": "",  # additional lines for node.yaml
    "probes": False,  # whether tidegate may probe the link
    "echo": "answers",  # how the customer's router treats echo requests (a key of ECHO in network.py)
    "enforces": True,  # If False, the router accepts tidegate's rules, but filters on the wrong interface.
    "nat": False,  # whether the office uses the link's address
    "firewall": 0,  # new sessions per second that the customer's firewall allows; 0 omits the firewall
    "upload": 0,  # number of TCP streams that fill the outbound direction during the event
    "page_kb": 100,
    "download_mb": 0,
    "cookie": 0,
    "quic": False,
    "curl": "libcurl.so.4",
    "calm": 100,
    "seconds": 50,
    "grace": 15,
    "compared": 32,  # duration in seconds of the runs without tidegate, which are steady after the first 10
    "legitimate": False,
    "flood": [],
    "iperf": [],
    "crowd": None,
    "reference": [],
}
APPLICATIONS = ("web", "browse", "dns", "bulk", "call", "quic", "crowd")
UNUSABLE = 35  # percent; a lower score needs a page, even if no rule could do better
MARGIN = 20  # percentage points; about three standard errors for a score from 50 page loads


def play(job, out):
    if job["defence"] in ("none", "reference"):
        # These runs omit the binary's hash, so that a new binary does not repeat them.
        job = job | {
            "seconds": job["compared"],
            "grace": 10,
            "sha256": "",
            "probes": False,
        }
    folder = out / f"{job['name']}.{job['defence']}{'-probes' if job['probes'] else ''}"
    result = folder / "result.json"
    if (
        result.exists()
        and json.loads((folder / "job.json").read_text()) == job
        and not json.loads(result.read_text())["invalid"]
    ):
        return json.loads(result.read_text())
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    (folder / "job.json").write_text(json.dumps(job))
    with open(folder / "lab.log", "w") as log:
        subprocess.run(
            [
                "timeout",
                "--foreground",
                "-s",
                "KILL",
                str(job["calm"] + job["seconds"] + 150),
                "unshare",
                "--net",
                "--pid",
                "--mount-proc",
                "--kill-child",
                sys.executable,
                "-B",
                HERE / "lab.py",
            ],
            cwd=folder,
            env={"PATH": PATH},
            stdout=log,
            stderr=log,
        )
    print("played", folder.name, file=sys.stderr)
    return json.loads(result.read_text()) if result.exists() else {"invalid": [f"see {folder.name}/lab.log"]}


def returns(rules):
    """Counts how often the discard rules, or all rules, were withdrawn from the router and then announced again."""

    def gaps(word):
        present = "".join("1" if any(word in r for r in now) else "0" for _, now in rules)
        return len(re.findall("10+(?=1)", present))

    return max(gaps("discard"), gaps(""))


def verdict_of_surge(scenario, arms):
    """Returns the verdict for a surge of legitimate traffic.

    Only a flash crowd may be rate-limited, because flow data cannot distinguish it from bots. The limit must leave
    the crowd the capacity that the other applications do not use.
    """
    rules = [rule for _, now in arms["tidegate"]["rules"] for rule in now]
    if not rules:
        return "left alone"
    if not scenario["crowd"] or any("discard" in rule for rule in rules):
        return "FALSE ALARM"
    if "none" not in arms:
        return "unjudged"
    none, ours = arms["none"]["scores"], arms["tidegate"]["scores"]
    others_suffer = any(ours[a] < none[a] - MARGIN for a in ours if a != "crowd")
    line_is_wasted = arms["tidegate"]["during"]["line"] < 85
    return "WORSE" if others_suffer or line_is_wasted else "limited"


def verdict(scenario, arms):
    if any(r["invalid"] for r in arms.values()):
        return "INVALID"
    if scenario["legitimate"] and "tidegate" in arms:
        return verdict_of_surge(scenario, arms)
    rules_cannot_help = not scenario["enforces"] or any(flood["to"] == "link" for flood in scenario["flood"])
    if rules_cannot_help and "tidegate" in arms:
        return "paged" if arms["tidegate"]["pages"] else "offline"
    if len(arms) < 3:
        return "unjudged"
    none, ours, reference = (arms[d]["scores"] for d in ("none", "tidegate", "reference"))
    # An overloaded firewall also stops applications on a line with free capacity. That is a cut only if there are rules.
    firewall_is_cause = scenario["firewall"] and not arms["tidegate"]["rules"]
    line_has_room = arms["tidegate"]["during"]["line"] < 90
    if line_has_room and not firewall_is_cause and any(ours[a] < 10 and reference[a] > 50 for a in ours):
        return "CUT"
    if arms["tidegate"]["rules"] and any(ours[a] < min(none[a], reference[a]) - MARGIN for a in ours):
        return "WORSE"
    if all(ours[a] >= reference[a] - MARGIN for a in ours):
        return "FLAPS" if returns(arms["tidegate"]["rules"]) else "online"
    return "partly" if any(ours[a] > none[a] + MARGIN for a in ours) else "offline"


def paging(scenario, arms, found):
    """Returns "SILENT" for a missing page, "NEEDLESS" for an unnecessary one, and "" otherwise.

    tidegate must page within 90 s if a flood keeps a customer offline or leaves an application unusable. It should not
    page if all applications work, or if the load consists only of legitimate transfers.
    """
    ours = arms.get("tidegate", {})
    if "scores" not in ours:
        return ""
    if ours["pages"]:
        only_transfers = scenario["legitimate"] and not scenario["crowd"]
        return "NEEDLESS" if only_transfers or min(ours["scores"].values()) >= 90 else ""
    unusable = not scenario["legitimate"] and min(ours["scores"].values()) < UNUSABLE
    suffers = unusable or found in ("offline", "partly", "CUT", "WORSE")
    return "SILENT" if suffers and scenario["seconds"] >= 90 else ""


def table(titles, rows):
    return "".join("| " + " | ".join(map(str, row)) + " |\n" for row in [titles, ["---"] * len(titles), *rows]) + "\n"


def report(results, verdicts, told):
    felt = []
    seen = []
    notes = []
    for name, arms in results.items():
        notes += [f"- {name}, {d}: INVALID: {', '.join(r['invalid'])}" for d, r in arms.items() if r["invalid"]]
        three = [arms.get(d, {}).get("scores", {}) for d in ("none", "tidegate", "reference")]
        cells = [
            " / ".join(str(one.get(a, "-")) for one in three) if any(a in one for one in three) else ""
            for a in APPLICATIONS
        ]
        rules = arms.get("tidegate", {}).get("rules", [])
        pages = ", ".join(
            f"{alert.removeprefix('Tidegate')} {at} s"
            for alert, at in arms.get("tidegate", {}).get("pages", {}).items()
        )
        felt.append(
            [
                name,
                verdicts[name],
                *cells,
                rules[0][0] if rules else "",
                len(rules),
                returns(rules),
                f"{told[name]} {pages}".strip(),
            ]
        )
        notes += [f"- {name}, {at} s, {len(now)} rules: `{'; '.join(now[:3])}`" for at, now in rules]
        if "during" in (r := arms.get("none") or arms.get("tidegate", {})):
            now = r["during"]
            seen.append(
                [
                    name,
                    round(now["offered"]),
                    round(now["line"]),
                    now["discards"],
                    *(round(100 * now[k] / max(r["before"][k], 0.001)) for k in ("usual_tcp", "all_tcp")),
                    now["ping_loss"],
                    now["ping-large_loss"],
                    now["ping_ms"],
                ]
            )
    return (
        "Percent: no defence / tidegate / reference.\n\n"
        + table(["scenario", "verdict", *APPLICATIONS, "first rule, s", "changes", "returns", "pages"], felt)
        + "Evidence without defence (with tidegate if only that ran), in percent of the line, of the packets, or of the rate before.\n\n"
        + table(
            [
                "scenario",
                "offered, IP",
                "port load",
                "port discards",
                "usual TCP",
                "all TCP",
                "pings lost",
                "large pings lost",
                "ping, ms",
            ],
            seen,
        )
        + "Rules in the kernel, with rates scaled to the real line:\n\n"
        + "\n".join(notes)
        + "\n"
    )


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--scenarios", type=Path, default=HERE / "scenarios.toml")
    parser.add_argument("--only", default="", help="a regular expression for names")
    parser.add_argument("--defences", default="tidegate,none,reference")
    parser.add_argument(
        "--set", action="append", default=[], metavar="KEY=VALUE", help="override a key of every scenario, in TOML"
    )
    parser.add_argument(
        "--peer",
        help="a command to score in tidegate's place: it gets unscaled flows on port 6343, and announces to port 1179",
    )
    parser.add_argument("--jobs", type=int, default=3)
    parser.add_argument("--out", type=Path, help="valid runs of the same job and binary in it are not repeated")
    o = parser.parse_args()
    missing = [t for t in TOOLS if not shutil.which(t, path=PATH)] + ["root"] * (os.geteuid() != 0)
    if missing:
        parser.error("needs " + ", ".join(missing))
    out = (o.out or Path(tempfile.mkdtemp(prefix="wire-"))).resolve()
    out.mkdir(parents=True, exist_ok=True)
    subprocess.run(["cc", "-O2", "-o", out / "delay", HERE / "delay.c"], check=True)
    subprocess.run(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=www.example -keyout key.pem -out cert.pem".split(),
        cwd=out,
        check=True,
        capture_output=True,
    )
    overrides = tomllib.loads("\n".join(o.set))
    scenarios = {
        n: DEFAULTS | keys | overrides
        for n, keys in tomllib.loads(o.scenarios.read_text()).items()
        if re.search(o.only, n)
    }
    if not scenarios or any(set(s) - set(DEFAULTS) for s in scenarios.values()):
        parser.error("no scenario, or an unknown key")
    # The modification time cannot identify a build, because `go build` updates it even if nothing has changed.
    sha256 = hashlib.sha256(o.binary.read_bytes()).hexdigest()
    jobs = [
        s | {"name": name, "defence": d, "binary": str(o.binary.resolve()), "sha256": sha256}
        for d in o.defences.split(",")
        for name, s in scenarios.items()
        if d != "reference" or s["reference"]
    ]
    if o.peer:
        jobs = [job | {"defence": "peer", "peer": o.peer} if job["defence"] == "tidegate" else job for job in jobs]
    results = {name: {} for name in scenarios}
    with ThreadPoolExecutor(o.jobs) as pool:
        for job, result in zip(jobs, pool.map(lambda job: play(job, out), jobs)):
            results[job["name"]][job["defence"].replace("peer", "tidegate")] = result
    verdicts = {name: verdict(scenarios[name], arms) for name, arms in results.items()}
    found = list(verdicts.values())
    right = sum(map(found.count, ("online", "left alone", "limited", "paged")))
    counts = ", ".join(f"{found.count(v)} {v}" for v in sorted(set(found)))
    told = {name: "" if o.peer else paging(scenarios[name], arms, verdicts[name]) for name, arms in results.items()}
    pages = ", ".join(f"{list(told.values()).count(word)} {word.lower()}" for word in ("SILENT", "NEEDLESS"))
    text = report(results, verdicts, told) + f"\n{right} of {len(found)} right: {counts}; pages: {pages}\n"
    (out / ("scores-probes.md" if overrides.get("probes") else "scores.md")).write_text(text)
    print(f"Logs: {out}\n\n{text}", end="")
    return 2 if {"INVALID", "unjudged"} & set(found) else int(right < len(found) or any(told.values()))


sys.exit(main())
