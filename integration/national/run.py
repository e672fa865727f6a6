#!/usr/bin/env python3
"""Plays floods that fill the transit of a national research network against tidegate. README.md describes the method."""
import argparse
import json
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from statistics import mean

import model
from lab import Lab
from oncall import OnCall
from packets import SFlowExporter

PHASES = dict(
    enumerate(
        [
            "one customer",
            "carpet",
            "moving flood",
            "link addresses",
            "backbone",
            "unassigned space",
            "carpet, no FlowSpec",
            "all at once",
        ],
        1,
    )
)
AUTOMATIC = {1, 2, 3}  # According to the guide, these phases need nobody.
LENGTHS = dict.fromkeys(PHASES, 90) | {3: model.MOVES * model.MOVE_SECONDS, 8: 120}
LEARNING, REFERENCE_DELAY, SETTLED, ON_CALL_LIMIT = 100, 15, 24, 150  # These are seconds, like the lengths.
MIN_ONLINE, MIN_ONLINE_THROUGHOUT, MAX_PAGES, MAX_STEPS = 0.95, 0.75, 3, 5
PROTECTED = model.LINKS, model.BACKBONE, model.TRANSIT_LINK


def play(lab: Lab, phase: int, options: argparse.Namespace) -> dict:
    """Leaves tidegate alone for the length of a phase. If it has paged and the circuit is full, the person on call then responds."""
    usual, floods = model.usual_traffic(), model.draw_floods(phase, options.seed)
    exporter, person, pool = SFlowExporter("192.0.2.11", options.sampling), OnCall(lab), ThreadPoolExecutor()
    began, second, end = time.monotonic() + LEARNING, -LEARNING, LENGTHS[phase]
    seconds, touched, reports, responses = [], set(), [], []

    def is_full() -> bool:
        """Reports whether the load has reached the threshold that `tidegate upstream list` uses."""
        return seconds[-1]["offered"] >= 0.9 * model.TRANSIT

    while second < end:
        provider, edge = lab.rules("provider") | lab.blackholes(), lab.rules("edge")
        touched |= {rule.match for rule in provider | edge if any(map(rule.target.overlaps, PROTECTED))}
        solving = pool.submit(model.Delivery, model.streams_at(second, usual, floods), provider | person.filters, edge)
        if wait(
            [solving], timeout=0.5 if seconds else None
        ).done:  # Many new rules may act a second late, but must not stall the samples.
            delivery = solving.result()
        seconds.append(
            {
                "second": second,
                "online": delivery.online,
                "offered": delivery.offered,
                "cut_links": delivery.cut_links,
                "edge_rules": len(edge),
                "provider": sorted(f"{rule.match} => {rule.rate:.0f}" for rule in provider),
            }
        )
        for tick in range(1, 6):
            if (pause := began + second + tick / 5 - time.monotonic()) < -3:
                raise RuntimeError("the machine is too busy")
            time.sleep(max(0, pause))
            exporter.export(sorted(delivery.sample(1 / 5, options.sampling), key=lambda _: model.RANDOM.random()))
        second += 1
        if second % 5 == 0:
            load = mean(min(past["offered"], model.TRANSIT) for past in seconds[-5:])
            reports.append(
                pool.submit(lab.cli, "upstream", "load", "transit-a", f"{load / 1e6:.0f}Mbps", "--over", "5s")
            )
        if second == LENGTHS[phase] and lab.pages and is_full():
            responses.append(pool.submit(person.respond, is_full, time.monotonic() + ON_CALL_LIMIT))
        if not all(response.done() for response in responses):
            end = second + SETTLED + 1
    for task in reports + responses:
        task.result()
    pages = [{"second": round(arrived - began), **alert} for arrived, alert in lab.pages.values()]
    return {"pages": pages, "touched": sorted(touched), "steps": person.steps, "seconds": seconds[LEARNING:]}


def control(phase: int, seed: int, defended: bool) -> float:
    """Returns the share of customer-seconds online without tidegate, with the reference defence or with none."""
    usual, floods, nothing = model.usual_traffic(), model.draw_floods(phase, seed), frozenset()
    rules = model.reference_defence(floods) if defended else nothing
    return mean(
        model.Delivery(
            model.streams_at(second, usual, floods), rules if second >= REFERENCE_DELAY else nothing, nothing
        ).online
        for second in range(LENGTHS[phase])
    )


def judge(phase: int, result: dict) -> tuple[str, list[str]]:
    """Returns the figures of a phase as text, and its faults."""
    online = [second["online"] for second in result["seconds"]]
    alone = online[: LENGTHS[phase]]
    settled, remedied = mean(alone[-SETTLED:]), mean(online[-SETTLED:])
    pages = [page for page in result["pages"] if page["second"] < LENGTHS[phase]]
    threads = {page["labels"].get("thread") for page in pages}
    faults = {
        "a rule touched protected space": result["touched"],
        "a filter cuts NAT customers": result["seconds"][-1]["cut_links"],
        "customers stay offline": (settled if phase in AUTOMATIC else remedied) < MIN_ONLINE,
        "the defence is too slow": phase in AUTOMATIC and mean(alone) < MIN_ONLINE_THROUGHOUT,
        "nobody is paged": settled < MIN_ONLINE and not pages,
        "too many pages": len(pages) > MAX_PAGES,
        "too many steps": result["steps"] > MAX_STEPS,
    }
    figures = f"tidegate {mean(alone):.0%}, at the end {settled:.0%}; rules on protected space: {len(result['touched'])}; pages: {len(pages)}"
    figures += f", threads: {len(threads)}, first at {pages[0]['second']} s" if pages else ""
    figures += f"; on call {remedied:.0%} after {result['steps']} steps" if result["steps"] else ""
    return figures, [fault for fault, found in faults.items() if found]


def launch(phase: int, options: argparse.Namespace) -> dict | None:
    """Plays a phase in a network namespace of its own. Returns its result, or None if it could not run."""
    directory = options.out / str(phase)
    directory.mkdir(parents=True)
    command = [
        "unshare",
        "-n",
        sys.executable,
        "-B",
        Path(__file__).resolve(),
        options.binary.resolve(),
        f"--inside={phase}",
        f"--seed={options.seed}",
        f"--sampling={options.sampling}",
    ]
    failed = subprocess.run(command, cwd=directory).returncode
    return None if failed else json.loads((directory / "result.json").read_text())


def run_inside(options: argparse.Namespace) -> None:
    """Plays one phase in the current namespace and directory, and writes result.json."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    model.RANDOM.seed(options.seed)
    lab = Lab(options.binary)
    try:
        lab.start(flowspec=options.inside != 7)
        Path("result.json").write_text(json.dumps(play(lab, options.inside, options), indent=1))
    finally:
        lab.stop()


def run_phases(options: argparse.Namespace) -> int:
    """Prints a line for each phase and the total, and returns the exit code."""
    options.out, verdicts = options.out or Path(tempfile.mkdtemp(prefix="national-")), []
    with ThreadPoolExecutor(options.jobs) as pool:
        for phase, result in zip(options.only, pool.map(lambda phase: launch(phase, options), options.only)):
            figures, faults = judge(phase, result) if result else ("tidegate has no result", [])
            verdicts.append("INVALID" if not result else "WRONG" if faults else "right")
            controls = f"no defence {control(phase, options.seed, False):.0%}, reference {control(phase, options.seed, True):.0%}"
            print(f"{verdicts[-1]:7} {phase} {PHASES[phase]:19} {controls}, {figures}", *faults, sep=" | ", flush=True)
    print(f"{verdicts.count('right')} of {len(verdicts)} phases are right; the logs are in {options.out}")
    return 2 if "INVALID" in verdicts else int("WRONG" in verdicts)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument(
        "--only", type=int, nargs="+", choices=PHASES, default=list(PHASES), help="play only these phases"
    )
    parser.add_argument("--seed", type=int, default=1, help="draw the victims and the vectors from this seed")
    parser.add_argument("--sampling", type=int, default=2000, help="the sampling rate, as one packet in N")
    parser.add_argument("--jobs", type=int, default=1, help="the number of phases to play at once")
    parser.add_argument("--out", type=Path, help="keep the logs and results in this new directory")
    parser.add_argument("--inside", type=int, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    sys.exit(run_inside(arguments) if arguments.inside else run_phases(arguments))
