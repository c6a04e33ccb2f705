"""What the tests of API and web interface share: a node, and somebody with a page of it open.

A module whose node needs preparation defines its own ``host``; the rest then builds on that one.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

from tests.real.api.api_host import ApiHost, Session
from tests.support.open_clone import open_clone

if TYPE_CHECKING:
    from playwright.sync_api import Browser

    from tests.real.web.web_page import Visitor


@pytest.fixture(scope="module", autouse=True)
def _clone_for_everybody() -> Iterator[None]:
    if os.geteuid() != 0:  # what needs more is skipped
        yield
        return
    with open_clone():
        yield


@pytest.fixture(scope="module")
def host() -> Iterator[ApiHost]:
    with ApiHost() as made:
        yield made


@pytest.fixture(scope="module")
def root(host: ApiHost) -> Session:
    return host.root_session()


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    from tests.real.web.web_page import a_browser  # most tests of this directory need none

    with a_browser() as found:
        yield found


@pytest.fixture
def visitor(host: ApiHost, browser: Browser) -> Iterator[Visitor]:
    from tests.real.web.web_page import a_visitor

    with a_visitor(host, browser) as found:
        yield found
