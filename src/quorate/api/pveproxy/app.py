"""pveproxy's request handling: authentication, and which process or node answers (pvecm 6.1, 6.4)."""

from __future__ import annotations

import asyncio
import contextlib
import gzip
import json
import logging
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Final
from urllib.parse import quote

from quorate.access.directory import AuthenticationError, directory_of
from quorate.access.domains import BUILTIN
from quorate.access.keys import KeyFileError
from quorate.api.dispatch import calls
from quorate.api.dispatch.caller import Caller
from quorate.api.dispatch.gate import Answered, Decided, Decision, Forward, Gate, PassToRoot, Run
from quorate.api.dispatch.outages import UNAVAILABLE
from quorate.api.dispatch.router import Router
from quorate.api.documents.openapi import OPENAPI_PATH, openapi
from quorate.api.documents.pages import HTML_FORMATS, page_of
from quorate.api.http.exposition import CONTENT_TYPE as METRICS_TYPE, exposition
from quorate.api.http.protocol import (
    Address,
    Answer,
    Credentials,
    Refusal,
    Request,
    credentials,
    decode_body,
    decode_form,
    encode_json,
    failure,
    one_line,
    parse_address,
)
from quorate.api.http.relay import Relays
from quorate.api.http.server import Outcome
from quorate.api.http.websocket import accept, wants_upgrade
from quorate.api.pveproxy.changes import TOPICS
from quorate.api.pveproxy.clients import client_group
from quorate.api.pveproxy.events import CONTENT_TYPE, EVENTS_PATH, Hub, Look
from quorate.api.pveproxy.forward import RequestForwarder
from quorate.api.pveproxy.request_metrics import OTHER, RequestMetrics
from quorate.api.pveproxy.site_link import connect_link
from quorate.api.pveproxy.throttle import LoginThrottle
from quorate.api.pveproxy.tokens import TokenCache
from quorate.api.pveproxy.webfiles import MANUAL, WebFiles
from quorate.base.settings import Settings
from quorate.cfs.client import Cfs
from quorate.cfs.state import is_online
from quorate.config.sites.records import LINK_PATH
from quorate.schema import ApiError, Context, Proof, Secret
from quorate.schema.permissions import ROOT

_log = logging.getLogger(__name__)

THREADS: Final = 16
"""For reading files and running unprivileged operations; a hung file system blocks these, not the loop."""
DECIDE_SECONDS: Final = 20.0
RUN_SECONDS: Final = 60.0
MAX_LOGINS_PER_CLIENT: Final = 8
"""Logins of one client at the same time; each failed one takes 3 s."""
METRICS_PATH: Final = "/metrics"
MAX_LOGIN_NAME: Final = 128
"""What of a name is remembered; longer ones do not exist."""


class App:
    """Answers every request of the network. Make and close it on the event loop."""

    def __init__(self, settings: Settings, router: Router, node: str) -> None:
        self._settings = settings
        self._router = router
        self._node = node
        self._forwarder = RequestForwarder(settings)
        self._threads = ThreadPoolExecutor(THREADS, "api")
        self._files = WebFiles(settings.web_dir)
        self._request_metrics = RequestMetrics()
        self.count_connections: Callable[[], int] = lambda: 0
        self._hub = Hub(Look(Cfs(settings)))
        self._relays = Relays()
        self._document: Answer | None = None
        self._logins: Counter[str] = Counter()
        self._throttle = LoginThrottle()
        self._gate = Gate(
            router=router,
            directory=directory_of(settings),
            node=node,
            privileged=False,
            check_token=TokenCache(settings).user_of_token,
            is_online=lambda other: is_online(settings, other),
            settings=settings,
        )

    def end_events(self) -> None:
        """Before the server waits for what is going on: pages listen again by themselves."""
        self._hub.close()

    @property
    def consoles(self) -> int:
        """How many are open through this process."""
        return self._relays.count

    def end_consoles(self) -> None:
        """Now, and those that are asked for later."""
        self._relays.close()

    async def close(self) -> None:
        await self._forwarder.close()
        self._threads.shutdown(wait=False, cancel_futures=True)

    async def handle(self, request: Request) -> Outcome:
        started = time.monotonic()
        outcome = await self._handle(request)
        if outcome.answer.stream is None and request.stream is None:
            seconds = time.monotonic() - started
            self._request_metrics.observe(
                request.method, self._template(request), outcome.answer.status, seconds
            )
        return outcome

    def _template(self, request: Request) -> str:
        """The declared path of what a request asks for."""
        try:
            address = parse_address(request.path)
            if address is not None:
                return self._router.match(request.method, address.path).operation.path
        except (Refusal, ApiError):
            pass
        return OTHER

    async def _handle(self, request: Request) -> Outcome:
        if request.path == METRICS_PATH and request.method == "GET":
            return await self._metrics(request)
        if request.path == OPENAPI_PATH and request.method == "GET":
            return Outcome(await self._openapi())
        if request.path == EVENTS_PATH and request.method == "GET":
            return await self._events(request)
        try:
            if request.path == LINK_PATH and request.method == "GET" and wants_upgrade(request.headers):
                return await connect_link(self._settings, self._relays, request.headers)
            address = parse_address(request.path)
        except Refusal as refusal:
            return Outcome(refusal.answer())
        if address is None:
            return Outcome(await self._file(request))
        if address.format not in HTML_FORMATS:
            return await self._answer(request, address)
        query = f"?{request.query}" if request.query else ""
        inner = replace(request, target=f"/api2/json{quote(address.path)}{query}")
        outcome = await self._answer(inner, Address("json", address.path))
        page = page_of(outcome.answer, address.path, self._router.place(address.path))
        shown = credentials(request.headers) != Credentials()
        slow = outcome.answer.status == 401 and (shown or request.method == "POST")
        return Outcome(page, outcome.user, slow=slow)

    async def _metrics(self, request: Request) -> Outcome:
        """What the node says of itself, and what this process counted; the operation's permission holds."""
        path = f"/nodes/{self._node}/metrics"
        # A job that was written for the Prometheus PVE exporter also sends 'module', 'node' and 'target'
        query = "&".join(pair for pair in request.query.split("&") if pair.startswith("cluster="))
        inner = replace(request, target=f"/api2/json{path}?{query}")
        outcome = await self._answer(inner, Address("json", path))
        if outcome.answer.status != 200:
            return outcome
        own = exposition(self._request_metrics.families(self._hub.listeners, self.count_connections()))
        text = str(json.loads(outcome.answer.body)["data"]) + own
        return outcome._replace(answer=Answer(200, "OK", text.encode(), METRICS_TYPE))

    async def _events(self, request: Request) -> Outcome:
        """The event stream of one listener, told what it may know as long as its ticket holds."""

        def topics() -> frozenset[str]:
            try:
                user = self._gate.authenticate(request)
            except Refusal as refusal:
                raise AuthenticationError(refusal.reason) from refusal
            except KeyFileError as err:
                raise AuthenticationError(str(err)) from err
            caller = Caller(self._gate.directory, user)
            return frozenset(
                name for name, rule in TOPICS.items() if user == ROOT or rule.refusal(caller, {}) is None
            )

        try:
            user = await self._in_thread(DECIDE_SECONDS, self._gate.authenticate, request)
            last_id = request.headers.get("last-event-id", "")
            stream = self._hub.listen(client_group(request.client_ip), last_id, topics)
        except Refusal as refusal:
            return Outcome(refusal.answer())
        except TimeoutError:
            return Outcome(Refusal(500, "got timeout").answer())
        except (ApiError, KeyFileError, OSError) as err:
            status = err.status if isinstance(err, ApiError) else UNAVAILABLE
            return Outcome(Refusal(status, str(err)).answer())
        headers = {"Cache-Control": "no-store", "X-Accel-Buffering": "no"}
        return Outcome(Answer(200, "OK", b"", CONTENT_TYPE, headers, stream=stream), str(user))

    async def _openapi(self) -> Answer:
        """Made once, for whoever asks: it holds nothing that the source does not say."""
        if self._document is None:
            body = await asyncio.to_thread(encode_json, openapi(self._router.operations))
            self._document = Answer(200, "OK", body, "application/json", compressed=gzip.compress(body, 6))
        return self._document

    async def _file(self, request: Request) -> Answer:
        try:
            answer = await self._in_thread(DECIDE_SECONDS, self._files.answer, request)
        except TimeoutError:
            return Refusal(500, f"got timeout while reading the file '{request.path}'").answer()
        if isinstance(answer, Answer):
            return answer
        # Proxmox VE answers 500 for an unknown path, and has no manual under this one
        status = 404 if request.path.startswith(f"/{MANUAL}/") else 500
        return Refusal(status, f"no such file '{request.path}'").answer()

    async def _answer(self, request: Request, address: Address) -> Outcome:
        try:
            decision = await self._in_thread(DECIDE_SECONDS, self._gate.decide, request, address)
        except TimeoutError:
            text = "got timeout while reading /etc/pve - does the cluster file system hang?"
            return Outcome(failure(ApiError(500, text), address.format))
        assert isinstance(decision, Decision)
        if isinstance(decision, Answered):
            return Outcome(decision.answer, decision.user)
        if decision.operation.secret is not None:
            return await self._prove(request, address, decision, decision.operation.secret)
        if (
            isinstance(decision, Run)
            and decision.operation.opens_websocket
            and wants_upgrade(request.headers)
        ):
            return await self._upgrade(request, decision)
        return Outcome(await self._carry_out(request, address, decision), decision.user)

    async def _upgrade(self, request: Request, run: Run) -> Outcome:
        """The way to a console, where the operation says that the caller may have it."""
        address = Address("json", run.operation.path)
        try:
            headers = accept(request.headers)
            answer = await self._carry_out(request, address, replace(run, format=address.format))
            if answer.status != 200:
                return Outcome(answer, run.user)
            relay = await self._relays.connect(int(json.loads(answer.body)["data"]["port"]))
        except Refusal as refusal:
            return Outcome(refusal.answer(), run.user)
        except ApiError as error:
            return Outcome(failure(error, address.format), run.user)
        return Outcome(Answer(101, "Switching Protocols", headers=headers), run.user, upgrade=relay)

    async def _prove(self, request: Request, address: Address, decision: Decided, secret: Secret) -> Outcome:
        """The answer to a login, or to what a user confirms with the password: with a stolen ticket one must
        not find it out. It is not tried where this client, or for this user somebody, guessed too often.

        API tokens are not counted: nobody guesses a random UUID, and one forgotten script with an old token
        must not keep out the others of its host.
        """
        client = client_group(request.client_ip)
        user = decision.user if secret.owner is None else _named_owner(request, secret)
        _, mark, realm = user.rpartition("@")
        if mark and realm not in BUILTIN:  # logins that wait for a directory, or fail with it, count apart
            client += " directory"
        seconds = self._throttle.wait(client, user, time.monotonic())
        if seconds > 0:
            _log.warning("too many failed logins; rhost=%s user=%s", request.client_ip, one_line(user))
            return Outcome(_too_many(seconds, address.format), decision.user, slow=True)
        if self._logins[client] >= MAX_LOGINS_PER_CLIENT:
            return Outcome(Refusal(503, "too many logins at the same time").answer(), decision.user)
        with self._login(client):
            answer = await self._carry_out(request, address, decision)
        if answer.proof is Proof.REFUSED:
            if secret.owner is not None:
                self._request_metrics.refused_logins += 1
            self._throttle.failed(client, user, time.monotonic())
        elif answer.proof is Proof.ACCEPTED and secret.owner is not None:
            self._throttle.succeeded(client, user)
        return Outcome(answer, decision.user, slow=answer.proof is Proof.REFUSED)

    async def _carry_out(self, request: Request, address: Address, decision: Decided) -> Answer:
        streams = request.stream is not None or decision.operation.returns_stream
        if isinstance(decision, PassToRoot):
            return await self._forwarder.to_root(request, streams=streams)
        if isinstance(decision, Forward):
            try:
                return await self._forwarder.to_node(decision.node, request, streams=streams)
            except ApiError as error:
                return failure(error, address.format)
        try:
            answer = await self._in_thread(RUN_SECONDS, self._run, decision, request.client_ip)
        except TimeoutError:
            text = f"{decision.operation.name} failed: got timeout"
            return failure(ApiError(500, text), address.format)
        assert isinstance(answer, Answer)
        return answer

    def _run(self, run: Run, client_ip: str) -> Answer:
        context = Context(settings=self._settings, user=run.user, node=self._node, client_ip=client_ip)
        return calls.answer(run.operation, context, run.parameters, run.format)

    async def _in_thread(self, seconds: float, function: object, *arguments: object) -> object:
        loop = asyncio.get_running_loop()
        async with asyncio.timeout(seconds):
            return await loop.run_in_executor(self._threads, function, *arguments)  # type: ignore[arg-type]

    @contextlib.contextmanager
    def _login(self, client: str) -> Iterator[None]:
        self._logins[client] += 1
        try:
            yield
        finally:
            self._logins[client] -= 1
            if not self._logins[client]:
                del self._logins[client]


def _named_owner(request: Request, secret: Secret) -> str:
    """Whose secret is shown, as the request says; empty where it does not."""
    try:
        values = {**decode_body(request.headers, request.body), **decode_form(request.query)}
    except Refusal:
        return ""
    name, realm = (values.get(key, "") if key is not None else "" for key in (secret.owner, secret.realm))
    full = f"{name}@{realm}" if realm else str(name)
    return full[:MAX_LOGIN_NAME]


def _too_many(seconds: int, form: str) -> Answer:
    text = f"too many failed logins, try again in {seconds} s"
    answer = failure(ApiError(429, text), form)
    return replace(answer, headers={"Retry-After": str(seconds)})
