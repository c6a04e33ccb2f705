"""Stands in for the library ``bcrypt`` in Ceph's manager, and imports it when it is first used.

Every module of the manager imports it, each in an interpreter of its own, and only the dashboard uses it.
Debian 13's build can be loaded only once in a process, so without this all modules fail: the autoscaler,
the balancer and crash reports among them.
"""

import functools
import importlib.machinery
import importlib.util
import sys
from pathlib import Path


@functools.cache
def _library():
    here = str(Path(__file__).parent)
    spec = importlib.machinery.PathFinder.find_spec(__name__, [each for each in sys.path if each != here])
    if spec is None:
        raise ImportError("the package python3-bcrypt is not installed")
    library = sys.modules[__name__] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(library)
    return library


def __getattr__(name):
    if name.startswith("__"):
        raise AttributeError(name)
    return getattr(_library(), name)
