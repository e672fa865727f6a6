"""The person on call, who reads the page and follows "The whole network is under attack" in the guide."""
import re
import time
from typing import Callable

from lab import Lab

SEND_COMMAND = re.compile(r"tidegate upstream request ([\w.-]*\w) --send")
WAIT_SECONDS = 30  # The guide says to send a new request if the circuit is still full after this time.


class OnCall:
    """Each command is one step."""

    def __init__(self, lab: Lab):
        self.lab, self.steps = lab, 0

    def respond(self, is_full: Callable[[str], bool], deadline: float) -> None:
        """Runs the command that a page names until its circuit has room. Without such a page, the person does nothing."""
        texts = [text for _, alert in list(self.lab.pages.values()) for text in alert["annotations"].values()]
        names = sorted(set(SEND_COMMAND.findall("\n".join(texts))))
        while names and time.monotonic() < deadline:
            for name in names:
                self.send(name)
            next_request = time.monotonic() + WAIT_SECONDS
            while (names := list(filter(is_full, names))) and time.monotonic() < next_request:
                time.sleep(1)

    def ask_once(self) -> None:
        """Sends the request of every circuit, as a person does who has merely noticed the load."""
        for circuit in self.lab.network.circuits:
            self.send(circuit.name)

    def send(self, name: str) -> None:
        """Has tidegate send a circuit's request to the provider."""
        self.steps += 1
        self.lab.transcribe("oncall.log", "upstream", "request", name, "--send", "--yes")
