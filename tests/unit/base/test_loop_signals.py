"""A daemon that is signalled twice, by systemd and by its supervisor, exits without a traceback."""

import subprocess
import sys

DAEMON = """
import asyncio, signal
from quorate.base.process.loop_signals import handling_signals

async def main():
    loop, stop = asyncio.get_running_loop(), asyncio.Event()
    remove = loop.remove_signal_handler

    def signal_while_closing(number):
        signal.raise_signal(number)
        print("signalled again")
        remove(number)

    loop.remove_signal_handler = signal_while_closing
    with handling_signals({signal.SIGTERM: stop.set}):
        signal.raise_signal(signal.SIGTERM)
        await stop.wait()

asyncio.run(main())
"""


def test_signal_while_the_loop_closes_is_not_logged():
    done = subprocess.run([sys.executable, "-c", DAEMON], capture_output=True, text=True, check=True)
    assert (done.stdout, done.stderr) == ("signalled again\n", "")
