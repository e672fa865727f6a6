#!/usr/bin/env python3
"""Plays floods that fill the transit of a national research network against tidegate. README.md describes the method."""
import argparse
import json
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import Future, ThreadPoolExecutor, wait
from pathlib import Path
from statistics import mean
from typing import NamedTuple, TypedDict

import model
from exporters import IPFIXExporter, SFlowExporter
from lab import Lab
from oncall import OnCall
from phases import PHASES, Phase, Remedy

LEARNING, REFERENCE_DELAY, SETTLED, ON_CALL_LIMIT, MAX_DELAY = 100, 15, 24, 150, 3  # These are seconds.
MIN_ONLINE, MIN_ONLINE_THROUGHOUT, MAX_PAGES, MAX_STEPS = 0.95, 0.75, 3, 1
STATE_COMMANDS = "upstream list", "attack list", "mitigation list", "detector status"


class Second(TypedDict):
    """The state of the network in one second. A second is a pause if the phase adds nothing to the usual traffic."""

    second: int
    pause: bool
    online: float
    offered: dict[str, float]
    cut_links: int
    unfiltered_ipv6: int
    edge_rules: int
    providers: dict[str, list[str]]


class Result(TypedDict):
    pages: list[dict]
    touched: list[str]
    announced: int
    filters: list[str]
    steps: int
    needs_length: bool  # A flood on an IPv6 prefix resembles usual traffic but for its packet length.
    explained: bool  # Before the person began, tidegate named the key that gives the provider more rules.
    seconds: list[Second]


class Solution(NamedTuple):
    """The rules that the routers had in one second, and their effect."""

    second: int
    edge: model.Rules
    providers: dict[str, model.Rules]
    delivery: model.Delivery


class Timeline:
    """The traffic of a phase, second by second."""

    def __init__(self, phase: Phase, seed: int):
        self.usual, self.added = phase.network.usual_traffic(), phase.scenario(seed, phase.network)

    def at(self, second: int) -> tuple[model.Stream, ...]:
        return *self.usual, *(stream for stream in self.added if second in stream.seconds)

    def is_pause(self, second: int) -> bool:
        return not any(second in stream.seconds for stream in self.added)


def play(lab: Lab, phase: Phase, options: argparse.Namespace) -> Result:
    """Leaves tidegate alone for the length of a phase. If it has paged and the trouble continues, the person on call then responds."""
    network, timeline, person, pool = phase.network, Timeline(phase, options.seed), OnCall(lab), ThreadPoolExecutor()
    names = [circuit.name for circuit in network.circuits]
    exporter = (
        IPFIXExporter(lab.host, options.sampling, *network.ipfix)
        if network.ipfix
        else SFlowExporter(lab.host, options.sampling)
    )
    learning = LEARNING + min(network.ipfix or [0])
    second, overtime = -learning, 0
    seconds: list[Second] = []
    announced: set[model.Rule] = set()
    tasks: list[Future] = []
    response: Future | None = None

    def is_full(name: str) -> bool:
        """Reports whether a circuit's load has reached the threshold that `tidegate upstream list` uses."""
        return seconds[-1]["offered"][name] >= 0.9 * model.TRANSIT

    def solve(second: int) -> Solution:
        edge, providers = lab.rules("edge"), {name: lab.rules(name) | lab.blackholes(name) for name in names}
        announced.update(edge, *providers.values())
        filtered = tuple(providers[name] | lab.filters[name] for name in names)
        return Solution(second, edge, providers, model.deliver(network, timeline.at(second), filtered, edge))

    solution, solving = solve(second), None
    began = time.monotonic() + learning
    while second < phase.seconds or overtime:
        # Many new rules may act a second late, but must not stall the samples.
        solving = solving or pool.submit(solve, second)
        if wait([solving], timeout=0.5).done:
            solution, solving = solving.result(), None
        if second - solution.second > MAX_DELAY:
            raise RuntimeError("the machine is too busy to apply the rules")
        _, edge, providers, delivery = solution
        pause = timeline.is_pause(solution.second)
        seconds.append(
            Second(
                second=second,
                pause=pause,
                online=delivery.online,
                offered={circuit.name: offered for circuit, offered in delivery.offered.items()},
                cut_links=delivery.cut_links,
                unfiltered_ipv6=delivery.unfiltered_ipv6_victims(),
                edge_rules=len(edge),
                providers={name: sorted(map(str, rules)) for name, rules in providers.items()},
            )
        )
        for tick in range(1, 6):
            if (ahead := began + second + tick / 5 - time.monotonic()) < -MAX_DELAY:
                raise RuntimeError("the machine is too busy to send the samples")
            time.sleep(max(0, ahead))
            exporter.export(sorted(delivery.sample(1 / 5, options.sampling), key=lambda _: model.RANDOM.random()))
        second += 1
        for name in names if second % 5 == 0 else []:
            load = mean(min(past["offered"][name], model.TRANSIT) for past in seconds[-5:])
            tasks.append(pool.submit(lab.cli, "upstream", "load", name, f"{load / 1e6:.0f}Mbps", "--over", "5s"))
        if second == phase.seconds:
            state = pool.submit(lambda: [lab.transcribe("state.log", *c.split()) for c in STATE_COMMANDS])
            if phase.remedy is Remedy.NONE:
                response = pool.submit(person.ask_once)
            elif lab.pages and (any(map(is_full, names)) or at_the_end(seconds) < MIN_ONLINE):
                response = pool.submit(person.respond, is_full, time.monotonic() + ON_CALL_LIMIT)
        if response and (second == phase.seconds or not response.done()):
            overtime = SETTLED + 1
        elif overtime and not pause:
            overtime -= 1
    for task in filter(None, [*tasks, state, response]):
        task.result()
    for name in names:
        lab.transcribe("state.log", "upstream", "show", name)
        lab.transcribe("state.log", "upstream", "request", name, "--format", "junos")
    Path("edge-rules.log").write_text("\n".join(sorted(map(str, edge))))
    return Result(
        pages=[{"second": round(arrived - began), **alert} for arrived, alert in list(lab.pages.values())],
        touched=sorted(rule.match for rule in announced if model.touches_protected(network, rule)),
        announced=len(announced),
        filters=sorted(f"{name}: {rule}" for name, rules in lab.filters.items() for rule in rules),
        steps=person.steps,
        needs_length=not all(flood.traffic.own_port for flood in solution.delivery.ipv6_victims),
        explained="extra_matches" in state.result()[0],
        seconds=seconds[learning:],
    )


def control(phase: Phase, timeline: Timeline, defended: bool) -> list[model.Delivery]:
    """Returns each second of a phase without tidegate, with the reference defence or with none."""
    rules: model.Rules = frozenset()
    filters = {stream: model.reference_filters(stream) for stream in timeline.added if defended}
    deliveries = []
    for second in range(phase.seconds):
        rules = rules.union(*(f for stream, f in filters.items() if second - REFERENCE_DELAY in stream.seconds))
        providers = (rules,) * len(phase.network.circuits)
        deliveries.append(model.deliver(phase.network, timeline.at(second), providers, frozenset()))
    return deliveries


def score_controls(phase: Phase, seed: int) -> tuple[str, bool]:
    """Returns the scores without tidegate as text, and reports whether the reference defence solves the phase."""
    timeline = Timeline(phase, seed)
    undefended = mean(delivery.online for delivery in control(phase, timeline, False))
    reference = control(phase, timeline, True)
    throughout = mean(delivery.online for delivery in reference)
    end = [delivery.online for second, delivery in enumerate(reference) if not timeline.is_pause(second)][-SETTLED:]
    solved = mean(end) >= MIN_ONLINE and throughout >= MIN_ONLINE_THROUGHOUT and not any(d.cut_links for d in reference)
    return f"no defence {undefended:.0%}, reference {throughout:.0%}", solved


def at_the_end(seconds: list[Second]) -> float:
    """Returns the share of customer-seconds online in the last seconds that are no pause."""
    return mean([second["online"] for second in seconds if not second["pause"]][-SETTLED:])


def judge(phase: Phase, result: Result) -> tuple[str, list[str]]:
    """Returns the figures of a phase as text, and its faults."""
    alone = result["seconds"][: phase.seconds]
    throughout = mean(second["online"] for second in alone)
    settled, remedied = at_the_end(alone), at_the_end(result["seconds"])
    pages = [page for page in result["pages"] if page["second"] < phase.seconds]
    threads = {page["labels"].get("thread") for page in pages}
    automatic, harmless = phase.remedy is Remedy.AUTOMATIC, phase.remedy is Remedy.NONE
    unfiltered = alone[-1]["unfiltered_ipv6"]
    faults = {
        "a rule touched protected space": result["touched"],
        "a filter cuts NAT customers": any(second["cut_links"] for second in result["seconds"]),
        "customers stay offline": (settled if automatic else remedied) < MIN_ONLINE,
        "the defence is too slow": automatic and throughout < MIN_ONLINE_THROUGHOUT,
        "the provider lacks IPv6 rules": unfiltered and not (result["needs_length"] and result["explained"]),
        "nobody is paged": settled < MIN_ONLINE and not pages,
        "too many pages": len(pages) > (1 if harmless else MAX_PAGES),
        "too many steps": result["steps"] > MAX_STEPS,
        "legitimate traffic gets a rule": harmless and result["announced"],
        "the request filters legitimate traffic": harmless and result["filters"],
    }
    figures = f"tidegate {throughout:.0%}, at the end {settled:.0%}; rules on protected space: {len(result['touched'])}; pages: {len(pages)}"
    figures += f", threads: {len(threads)}, first at {pages[0]['second']} s" if pages else ""
    figures += f"; unfiltered IPv6 victims: {unfiltered}" if phase.network.dual_stack else ""
    figures += f"; on call {remedied:.0%} with steps: {result['steps']}" if result["steps"] else ""
    return figures, [fault for fault, found in faults.items() if found]


def launch(number: int, options: argparse.Namespace) -> Result | None:
    """Plays a phase in namespaces of its own. Returns its result, or None if it could not run."""
    directory = options.out / str(number)
    directory.mkdir(parents=True)
    isolation = "unshare", "--net", "--pid", "--mount-proc", "--kill-child"
    script = sys.executable, "-B", Path(sys.argv[0]).resolve(), options.binary.resolve()
    flags = f"--inside={number}", f"--seed={options.seed}", f"--sampling={options.sampling}"
    failed = subprocess.run([*isolation, *script, *flags], cwd=directory).returncode
    return None if failed else json.loads((directory / "result.json").read_text())


def run_inside(phase: Phase, options: argparse.Namespace) -> int:
    """Plays one phase in the current namespaces and directory, and writes result.json."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    model.RANDOM.seed(options.seed)
    lab = Lab(options.binary, phase.network)
    lab.start()
    Path("result.json").write_text(json.dumps(play(lab, phase, options), indent=1))
    return 0


def run_phases(phases: dict[int, Phase], options: argparse.Namespace) -> int:
    """Prints a line for each phase and the total, and returns the exit code."""
    options.out, verdicts = options.out or Path(tempfile.mkdtemp(prefix="national-")), []
    with ThreadPoolExecutor(options.jobs) as pool:
        for number, result in zip(options.only, pool.map(lambda number: launch(number, options), options.only)):
            phase = phases[number]
            controls, solvable = score_controls(phase, options.seed)
            figures, faults = judge(phase, result) if result else ("tidegate has no result", [])
            faults += [] if solvable else ["the reference defence fails"]
            verdicts.append("INVALID" if not result or not solvable else "WRONG" if faults else "right")
            print(f"{verdicts[-1]:7} {number:2} {phase.name:19} {controls}, {figures}", *faults, sep=" | ", flush=True)
    print(f"{verdicts.count('right')} of {len(verdicts)} phases are right; the logs are in {options.out}")
    return 2 if "INVALID" in verdicts else int("WRONG" in verdicts)


def main(phases: dict[int, Phase]) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument(
        "--only", type=int, nargs="+", choices=phases, default=list(phases), help="play only these phases"
    )
    parser.add_argument("--seed", type=int, default=1, help="draw the victims and the vectors from this seed")
    parser.add_argument("--sampling", type=int, default=2000, help="the sampling rate, as one packet in N")
    parser.add_argument("--jobs", type=int, default=1, help="the number of phases to play at once")
    parser.add_argument("--out", type=Path, help="keep the logs and results in this new directory")
    parser.add_argument("--inside", type=int, help=argparse.SUPPRESS)
    options = parser.parse_args()
    return run_inside(phases[options.inside], options) if options.inside else run_phases(phases, options)


if __name__ == "__main__":
    sys.exit(main(PHASES))
