#!/usr/bin/env python3
"""Appends ExaBGP's messages, one JSON object per line, to the file that the first argument names.

`cat` cannot be used for this, because standard input may be non-blocking."""
import os
import select
import sys

with open(sys.argv[1], "ab", 0) as out:
    while True:
        select.select([0], [], [])
        try:
            data = os.read(0, 65536)
        except BlockingIOError:
            continue
        if not data:
            break
        out.write(data)
