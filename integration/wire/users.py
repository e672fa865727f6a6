"""Runs real servers and clients. Each attempt is recorded as (application, start time, score from 0 to 1)."""
import ctypes
import functools
import http.client
import os
import random
import re
import socket
import ssl
import struct
import subprocess
import time
from pathlib import Path

from network import HOSTS, LINK, PEERS, inside, libc, sh, start, thread, until

PATIENCE = 2  # seconds within which a page load or a DNS lookup must succeed
GIVE_UP = 4
BULK = 0.25  # rate of the bulk transfer, as a share of the line's capacity
CURLOPT = {
    "URL": 10002,
    "INTERFACE": 10062,
    "WRITEDATA": 10001,
    "TIMEOUT": 13,
    "COOKIE": 10022,
    "FAILONERROR": 45,
    "NOSIGNAL": 99,
    "SSL_VERIFYPEER": 64,
    "SSL_VERIFYHOST": 81,
}
CURLINFO = {"tcp": 0x300005, "tls": 0x300021, "total": 0x300003}
attempts = []


def serve(s):
    here = os.getcwd()
    Path("www").mkdir()
    Path("www/small").write_bytes(os.urandom(50_000))
    Path("www/page").write_bytes(os.urandom(s["page_kb"] * 1000))
    Path("/run/file").write_bytes(bytes(s["download_mb"] * 1_000_000))
    Path("www/file").symlink_to("/run/file")
    for side in ("internet", "customer"):
        temporary = "".join(
            f"{kind}_temp_path /run/{side}-{kind}; " for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        )
        Path(side + ".conf").write_text(
            f"""daemon off; master_process off; user root; pid /run/{side}.pid;
            events {{ worker_connections 900; }}
            http {{ access_log off; {temporary}
                server {{ listen 443 ssl; ssl_protocols TLSv1.3; ssl_certificate ../cert.pem; ssl_certificate_key ../key.pem; root www;
                    location /upload {{ root /run; dav_methods PUT; }} }} }}"""
        )
        start(side, "nginx", "nginx", "-e", "stderr", "-p", here, "-c", side + ".conf")
    common = """server:
        username: ""
        chroot: ""
        pidfile: ""
        directory: "."
        use-syslog: no
        do-ip6: no
        module-config: iterator
        access-control: 203.0.113.0/24 allow
    """
    text = " ".join(['"' + "x" * 220 + '"'] * 5)  # the size of a DNSSEC-signed response
    Path("names.conf").write_text(
        common
        + f"""interface: {PEERS[52]}
        local-zone: . refuse
        local-zone: short.example. redirect
        local-data: 'short.example. 60 TXT "short"'
        local-zone: long.example. redirect
        local-data: 'long.example. 60 TXT {text}'\n"""
    )
    Path("resolver.conf").write_text(
        common
        + f"""interface: {HOSTS['resolver']}
        outgoing-interface: {HOSTS['resolver']}
        forward-zone:
        name: .
        forward-addr: {PEERS[52]}\n"""
    )
    start("internet", "unbound", "unbound", "-d", "-c", "names.conf")
    start("customer", "unbound", "unbound", "-d", "-c", "resolver.conf")
    if s["quic"]:
        start("customer", "quic", "gtlsserver", "-q", "-d", "www", HOSTS["web"], 443, "../key.pem", "../cert.pem")
    for side in ("internet", "customer"):
        until("servers", lambda: all(port in sh(side, "ss -Hltn") for port in (":443 ", ":53 ")))


def iperf_server(log, host, port):
    start(
        "customer",
        log,
        "iperf3",
        "-s",
        "-1",
        "-B",
        host,
        "-p",
        port,
        "-f",
        "k",
        "--forceflush",
        "--timestamps=%s ",
        "--rcv-timeout",
        1800000,
    )
    until("iperf3", lambda: sh("customer", f"ss -Hltn sport = {port}"))


def iperf_client(source, host, port, seconds, *flags):
    """Starts an iperf3 client, which should run for longer than the scenario.

    When its time is up, a UDP client busy-waits until the server answers, so it must not have a real-time priority.
    """
    start(
        "internet", "iperf-clients", "iperf3", "-c", host, "-p", port, "-B", source, "-t", int(seconds), "-i", 0, *flags
    )


def arrive(name, where, rate, end, attempt, wait=0):
    """Calls attempt about rate times per second until end, without waiting for earlier calls, and records the results."""

    def one():
        began = time.time()
        with inside(where):
            try:
                good = attempt()
            except (OSError, http.client.HTTPException, subprocess.TimeoutExpired):
                good = False
        if name:
            attempts.append((name, began, float(good)))

    time.sleep(wait)
    due = time.time()
    while due < end:
        thread(one)
        due += random.uniform(0.5, 1.5) / rate
        time.sleep(max(due - time.time(), 0))


@functools.cache
def libcurl(file):
    library = ctypes.CDLL(file)
    library.curl_global_init(3)
    library.curl_easy_init.restype = libc.fopen.restype = ctypes.c_void_p
    return library, ctypes.c_void_p(libc.fopen(b"/dev/null", b"w"))


def page(s, source, server, path, patience=PATIENCE):
    """Loads a page over a new HTTPS connection, and reports whether it arrived within patience seconds.

    It uses libcurl, which needs much less CPU time than the curl command.
    """
    curl, nowhere = libcurl(s["curl"])
    handle = ctypes.c_void_p(curl.curl_easy_init())
    options = {
        "URL": f"https://{server}/{path}".encode(),
        "INTERFACE": f"host!{source}".encode(),
        "WRITEDATA": nowhere,
        "TIMEOUT": GIVE_UP,
        "COOKIE": b"session=" + b"c" * s["cookie"],
        "FAILONERROR": 1,
        "NOSIGNAL": 1,
        "SSL_VERIFYPEER": 0,
        "SSL_VERIFYHOST": 0,
    }
    for name, value in options.items():
        curl.curl_easy_setopt(handle, CURLOPT[name], ctypes.c_long(value) if isinstance(value, int) else value)
    code = curl.curl_easy_perform(handle)
    times = {name: ctypes.c_double() for name in CURLINFO}
    for name, value in times.items():
        curl.curl_easy_getinfo(handle, CURLINFO[name], ctypes.byref(value))
    curl.curl_easy_cleanup(handle)
    with open("curl.log", "a") as log:
        print(
            f"{time.time():.1f} {path} code {code}", *(f"{name} {t.value:.3f}" for name, t in times.items()), file=log
        )
    return code == 0 and times["total"].value <= patience


def quic_page(path, patience):
    folder = Path(f"/run/quic-{random.getrandbits(60)}")
    folder.mkdir()
    try:
        subprocess.run(
            [
                "gtlsclient",
                "-q",
                "--exit-on-all-streams-close",
                f"--download={folder}",
                HOSTS["web"],
                "443",
                f"https://{HOSTS['web']}/{path}",
            ],
            capture_output=True,
            timeout=patience,
        )
        return (folder / path).stat().st_size == Path("www", path).stat().st_size
    finally:
        (folder / path).unlink(missing_ok=True)


def lookup():
    labels = [
        f"n{random.getrandbits(random.randint(30, 160)):x}",
        "long" if random.random() < 0.1 else "short",
        "example",
        "",
    ]
    name = b"".join(bytes([len(label)]) + label.encode() for label in labels)
    with socket.socket(type=socket.SOCK_DGRAM) as c:
        c.settimeout(PATIENCE)
        c.sendto(
            struct.pack("!6H", 1, 0x100, 1, 0, 0, 1) + name + struct.pack("!HHBHHIH", 16, 1, 0, 41, 1232, 0, 0),
            (HOSTS["resolver"], 53),
        )
        return c.recv(2000)[7] > 0


def crowd_member(kilobytes, context):
    c = http.client.HTTPSConnection(HOSTS["web"], timeout=8, source_address=(random.choice(PEERS), 0), context=context)
    try:
        c.request("PUT", "/upload", bytes(kilobytes * 1000))
        return c.getresponse().status < 300
    finally:
        if c.sock:
            c.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        c.close()


def crowd(rate, kilobytes, end):
    context = ssl.create_default_context(cafile="../cert.pem")
    context.check_hostname = False
    thread(arrive, "crowd", "internet", rate, end, lambda: crowd_member(kilobytes, context))


def begin(s, seconds):
    libcurl(s["curl"])
    iperf_server("bulk", HOSTS["store"], 5201)
    iperf_server("call", HOSTS["office"], 5004)
    size = s["line"] / 10
    streams = max(round(2 * size), 2)
    end = time.time() + seconds
    iperf_client(
        PEERS[10],
        HOSTS["store"],
        5201,
        seconds + 15,
        "-P",
        streams,
        "-l",
        "8k",
        "--fq-rate",
        int(BULK * s["line"] * 1e6 / streams),
    )
    iperf_client(
        PEERS[11], HOSTS["office"], 5004, seconds + 15, "-u", "-l", 172, "-b", 50 * 172 * 8, "--pacing-timer", 20000
    )
    wait = 0
    if s["download_mb"]:
        # Simulate a file server whose downloads use 80 % of the line. The scored visitors start too late to become
        # part of the baseline.
        wait = seconds - s["seconds"] - 9
        download = (
            (lambda: quic_page("file", GIVE_UP))
            if s["quic"]
            else (lambda: page(s, random.choice(PEERS), HOSTS["web"], "file"))
        )
        thread(arrive, None, "internet", size / s["download_mb"], end, download)
    thread(arrive, "web", "internet", 1.5, end, lambda: page(s, random.choice(PEERS), HOSTS["web"], "page"), wait)
    thread(arrive, "browse", "customer", 2 * size, end, lambda: page(s, HOSTS["office"], random.choice(PEERS), "small"))
    # The control requests stay inside the customer's network, and do not cross the line.
    thread(
        arrive, "control", "customer", 0.5, end, lambda: page(s, HOSTS["office"], HOSTS["web"], "small?control", 0.5)
    )
    thread(arrive, "dns", "customer", 5, end, lookup)
    if s["quic"]:
        thread(arrive, "quic", "internet", 1, end, lambda: quic_page("page", PATIENCE), wait)
    start("edge", "ping", "ping", "-nD", "-t", 20, "-i", 0.2, "-w", int(seconds + 3), LINK)
    start("edge", "ping-large", "ping", "-nD", "-t", 20, "-i", 0.5, "-s", 1372, "-w", int(seconds + 3), LINK)


def read_iperf(s):
    for at, rate in re.findall(r"^(\d+) \[SUM\].* ([\d.]+) Kbits/sec\s*$", Path("bulk.log").read_text(), re.M):
        attempts.append(("bulk", int(at) - 0.5, float(rate) / (BULK * s["line"] * 1000)))
    for at, lost, sent in re.findall(r"^(\d+) .* (\d+)/(\d+) \(.*\)\s*$", Path("call.log").read_text(), re.M):
        attempts.append(("call", int(at) - 0.5, float(int(lost) < 0.05 * int(sent))))
