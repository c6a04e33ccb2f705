"""The processes of ``pve-sites`` end on SIGTERM, even if its first exception is lost."""

import subprocess
import sys

SCRIPT = """
import os, signal, time
from quorate.sites.service import children

class Finalized:
    def __del__(self):
        os.kill(os.getpid(), signal.SIGTERM)
        time.sleep(60)

children.REPEAT_SECONDS = 2
is_stopping = children.unwind_on_sigterm()
print(is_stopping())
try:
    Finalized()
    time.sleep(60)
except KeyboardInterrupt:
    print(is_stopping())
"""


def test_interrupt_that_a_finalizer_has_swallowed_is_repeated():
    done = subprocess.run([sys.executable, "-c", SCRIPT], capture_output=True, text=True, check=True)
    assert "Exception ignored" in done.stderr
    assert done.stdout.split() == ["False", "True"]
