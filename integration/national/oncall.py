"""The person on call, who reads the page and follows "The whole network is under attack" in the guide."""
import re
import time
from typing import Callable

from lab import Lab
from model import Rule

REQUEST_COMMAND = re.compile(r"tidegate upstream request ([\w.-]*\w)")
FILTER_LINE = re.compile(r"^\s*(dst \S+.*?) => (?:discard|rate ([\d.]+)([kMG]?)bps)", re.MULTILINE)
UNITS = {"": 1, "k": 1e3, "M": 1e6, "G": 1e9}
WAIT_SECONDS = 30  # The guide says to send a new request if the circuit is still full after this time.


class OnCall:
    """Each command and each message to the provider is one step. The provider applies every filter at once, outside its FlowSpec quota."""

    def __init__(self, lab: Lab):
        self.lab, self.steps, self.filters = lab, 0, frozenset()

    def run(self, *args: str) -> str:
        """Runs a command, and logs and returns its output."""
        self.steps += 1
        done = self.lab.cli(*args, check=False)
        with open("oncall.log", "a") as log:
            print("$ tidegate", *args, f"\n{done.stdout}{done.stderr}", file=log)
        return done.stdout

    def respond(self, is_full: Callable[[], bool], deadline: float) -> None:
        """Looks at the circuit that a page names, and forwards requests until it has room. Without such a page, the person does nothing."""
        texts = [text for _, alert in list(self.lab.pages.values()) for text in alert["annotations"].values()]
        named = REQUEST_COMMAND.search("\n".join(texts))
        if not named:
            return
        self.run("upstream", "show", named[1])
        while is_full() and time.monotonic() < deadline:
            self.forward(self.run("upstream", "request", named[1]))
            next_request = time.monotonic() + WAIT_SECONDS
            while is_full() and time.monotonic() < next_request:
                time.sleep(1)

    def forward(self, request: str) -> None:
        """Sends a request to the provider, who applies its filters unchanged."""
        self.steps += 1
        self.filters |= {
            Rule(match, float(rate or 0) * UNITS[unit]) for match, rate, unit in FILTER_LINE.findall(request)
        }
