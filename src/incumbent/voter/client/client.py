"""Sends requests to the leader of the cluster, and finds it again after each election.

A command is sent at most once. If its result is unknown, the caller decides what to do. Reads and renewals can be repeated without harm,
so this module repeats them. The event loop's time only decides when to give up.

Without a connection to the leader, requests go to another voter, which relays them. `pool.py` chooses that voter.
"""

import asyncio
import os
from collections.abc import AsyncGenerator, Coroutine, Mapping, Sequence
from contextlib import aclosing
from contextvars import Context
from functools import partial
from random import Random
from typing import Any, Final, assert_never

from incumbent.consensus.api import Role
from incumbent.errors import (
    EngineUnavailable,
    IncumbentError,
    InvalidInput,
    NotAllowed,
    OutcomeUnknown,
    Overloaded,
    ProtocolViolation,
    StateDiverged,
    Unsupported,
    WatchLost,
)
from incumbent.ids import LeaseId, NodeId, Revision, name_of
from incumbent.kv.api import NO_LEASE, Command, Query, Range, Result
from incumbent.net.address import Address
from incumbent.net.dialing import NEXT_ADDRESS_S
from incumbent.net.tls import Tls
from incumbent.node.api import RefusedReason, RequestDone, RequestRefused, RequestUnknown
from incumbent.ports import report_retry
from incumbent.system.backoff import Backoff
from incumbent.system.response_timeout import ResponseTimeout, ResponseTimer
from incumbent.system.tasks import start_task
from incumbent.voter.client.pool import VoterPool
from incumbent.voter.client.voter_connection import AnswerOutcome, VoterConnection
from incumbent.voter.client.window import RequestWindow
from incumbent.voter.transport.changed_keys import ChangedKeys
from incumbent.voter.transport.connection import LIMITS, NetworkLimits
from incumbent.voter.transport.frames import (
    AnswerDone,
    AnswerRefused,
    AnswerUnknown,
    LeaderAnnounced,
    OriginalClient,
    Read,
    Renew,
    Request,
    Submit,
    encoded_bytes,
)
lazy from incumbent.voter.loop.driver import Driver

BACKOFF_MIN_S: Final = 0.002
BACKOFF_MAX_S: Final = 0.25
REDIRECTS_MAX: Final = 3
"""How many hints to follow without a pause. Two voters can name each other as the leader, so there is a limit."""
ATTEMPT_TIMEOUT_S: Final = 1.0
"""A renewal without a response for this long is sent to another voter."""
SILENCE_GRACE_S: Final = 0.02
"""When another leader is known, how long the former leader may take to refuse a request; nothing more, if it has not answered a probe for so
long by then. A former leader that has announced the new one is alive: it has `ATTEMPT_TIMEOUT_S`, because its disk may be slow.
So has one that announced a transfer."""
TRANSFER_S: Final = 5.0
"""How long the announcement of a transfer counts. The transfer may fail, and the leader may hang later."""
CALLS_MAX: Final = 512
"""Commands and reads in flight, well below a voter's limit for one connection. More wait here; renewals never do."""
WINDOW_PARTS: Final = 8
"""Large requests in flight may fill this part of a connection's write buffer, and small ones another. More wait here."""
NS_PER_S: Final = 1_000_000_000
CALL_ROOM_BYTES: Final = 32
"""The bytes that a call's frame adds to its request."""


class ClusterClient:
    """Asks the local voter if it leads, else the leader over the network. Its methods can be cancelled, and called concurrently in one event loop."""

    def __init__(
        self,
        addresses: Mapping[str, Address],
        cluster: str,
        local: Driver | None = None,
        *,
        limits: NetworkLimits = LIMITS,
        tls: Tls | None = None,
        secrets: Sequence[str] = (),
        insecure: bool = False,
        first: str | None = None,
        random: Random | None = None,
    ) -> None:
        """`first` is the voter to ask first, because it has just responded. `insecure` allows sending the secrets to other
        hosts without TLS."""
        self._local_addresses = addresses  # not a copy, because the local voter updates them
        self._cluster = cluster
        self._local = local
        self._limits = limits
        self._tls = tls
        self._secrets = tuple(secrets)
        self._insecure = insecure
        self._random = random or Random(os.urandom(16))
        self._hint = first  # the name of the leader, as far as it is known
        self._last_leader: str | None = None  # the same, but kept when it did not answer
        self._pool = VoterPool(addresses, self._dial, None if local is None else local.me, self._random)
        self._sent: dict[asyncio.Future[AnswerOutcome], str] = {}  # open requests, with their voters
        self._asked: dict[
            asyncio.Future[AnswerOutcome], str
        ] = {}  # requests sent to a supposed leader, with its name
        self._prober: asyncio.TimerHandle | None = (
            None  # set while requests to a supposed leader have no answer
        )
        self._news = asyncio.Event()  # replaced at each news of another leader
        self._term = 0  # the term of the newest leader that a voter announced
        self._terms: dict[str, int] = {}  # by voter, the term of the leader that it announced last
        self._transfers: dict[str, float] = {}  # by voter, when it last announced a transfer
        self._follower: asyncio.Task[None] | None = None
        self._room = asyncio.Semaphore(CALLS_MAX)
        self._window_bytes = limits.write_buffer_bytes_max // WINDOW_PARTS
        self._window = RequestWindow(self._window_bytes, CALLS_MAX)
        self._answered_s = 0.0  # when a command or a read last succeeded

    async def submit(self, command: Command, *, timeout: float) -> Result:
        """Have `command` applied, and return its result.

        Raises EngineUnavailable if the command was not and will not be applied; OutcomeUnknown if it may have been applied or may still be;
        Overloaded; InvalidInput if it is too large; NotAllowed.
        """
        return await self._call_in_turn(Submit(command), timeout)

    async def read(self, query: Query, *, lease: LeaseId = NO_LEASE, timeout: float) -> Result:
        """A linearizable read. Raises EngineUnavailable; Overloaded; InvalidInput if the answer is too large."""
        return await self._call_in_turn(Read(query, lease), timeout)

    async def read_keys(self, query: Range, *, timeout: float) -> Result:
        """Read the first keys of a range that this client may see. Their values may be omitted. Raises as `read`."""
        return await self._call_in_turn(Read(query, keys_only=True), timeout)

    async def renew(self, lease: LeaseId, *, patience: float = 0.0, timeout: float) -> Result:
        """Extend a lease by its full TTL. The holder must count the TTL from before this call. With `patience` seconds, the renewal can share a
        heartbeat round with others, which costs the nodes less.

        Raises EngineUnavailable; OutcomeUnknown if the lease may have been extended; Overloaded.
        """
        return await self._call(Renew(lease, round(patience * NS_PER_S)), timeout, timeout)

    async def watch(
        self, key: bytes, end: bytes | None, after: Revision, changed: ChangedKeys | None = None
    ) -> AsyncGenerator[None]:
        """Yield after changes in a key range that are newer than `after`, as the leader or another voter applies them. Raises WatchLost, also if
        no voter is reached; Overloaded."""
        name = self._choose(None)
        try:
            async with asyncio.timeout(ATTEMPT_TIMEOUT_S):
                _, caller = await self._pool.reach(name)
        except (EngineUnavailable, TimeoutError) as error:
            self._hint = None
            raise WatchLost(f"voter {name} could not be reached") from error
        async with aclosing(caller.watch(key, end, after, changed)) as wakeups:
            async for _ in wakeups:
                yield None

    async def forward(
        self, leader: NodeId, request: Request, origin: OriginalClient, *, timeout: float
    ) -> AnswerOutcome:
        """Send another client's request to the local voter's leader, once, and never through a third voter."""
        size = encoded_bytes(request)
        if size + encoded_bytes(origin) > self._limits.frame_bytes_max - CALL_ROOM_BYTES:
            return AnswerRefused(RefusedReason.TOO_LARGE)  # the leader would close the shared connection
        deadline = _attempt_deadline(request, timeout)
        async with self._window.room_for(size):
            return await self._forward(leader, request, origin, deadline)

    async def _forward(
        self, leader: NodeId, request: Request, origin: OriginalClient, deadline: float
    ) -> AnswerOutcome:
        name = name_of(leader)
        not_sent = AnswerRefused(RefusedReason.NOT_LEADER, leader)
        is_late = asyncio.get_running_loop().time() >= deadline
        if is_late or self._pool.is_closed or name not in self._local_addresses:
            return not_sent
        self._follow_local()
        self._pool.addresses[name] = self._local_addresses[name]
        try:
            async with asyncio.timeout_at(deadline):
                caller = self._pool.get(name) or await self._caller_while_leading(name)
        except IncumbentError as error:
            return AnswerRefused(RefusedReason.NOT_LEADER, leader, detail=str(error))
        except TimeoutError:
            return not_sent
        if caller is None or name != self._supposed_leader():
            return AnswerRefused(RefusedReason.NOT_LEADER)
        if self._is_full(caller, request):
            return not_sent
        outcome = await self._response(name, caller, caller.ask(request, origin=origin), deadline)
        if isinstance(outcome, AnswerRefused) and outcome.reason is RefusedReason.NOT_LEADER:
            self._pool.locate(leader, None)
        return outcome

    @property
    def addresses(self) -> Mapping[str, Address]:
        """The addresses of the voters, as far as they are known."""
        return self._pool.addresses

    def count_lost_connections(self) -> int:
        return self._pool.count_lost()

    def disconnect(self, seeds: Sequence[Address]) -> None:
        """See `VoterPool.disconnect`."""
        self._pool.disconnect(seeds)

    async def close(self) -> None:
        """Close the connection to each voter. Open requests end with OutcomeUnknown."""
        followers = [] if self._follower is None else [self._follower]
        for follower in followers:
            follower.cancel()
        await self._pool.close()
        await asyncio.gather(*followers, return_exceptions=True)

    # one call

    async def _call_in_turn(self, request: Request, seconds: float) -> Result:
        """Waiting for a turn counts towards the timeout only while the cluster answers nothing."""
        size = encoded_bytes(request)
        if size > self._limits.frame_bytes_max - CALL_ROOM_BYTES:
            raise _too_large(request)
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        async with self._window.room_for(size), self._room:
            left_s = seconds - (loop.time() - max(began_s, self._answered_s))
            if left_s <= 0 < seconds:
                raise EngineUnavailable(
                    f"no leader answered this client's earlier requests within {seconds} s"
                )
            result = await self._call(request, seconds, left_s)
            self._answered_s = loop.time()
            return result

    async def _call(self, request: Request, seconds: float, left_s: float) -> Result:
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        deadline = began_s + left_s
        backoff = Backoff(self._random, min_s=BACKOFF_MIN_S, max_s=BACKOFF_MAX_S)
        redirects = 0
        maybe_applied = False
        is_stuck = False
        avoid: str | None = None
        trouble = "no voter is known"
        self._follow_local()
        while not self._pool.is_closed and (remaining := deadline - loop.time()) > 0:
            news = self._news
            wanted = self._choose(avoid, anyone=is_stuck)
            name, outcome = await self._attempt(wanted, request, remaining)
            avoid = name
            self._pool.relay = None
            match outcome:
                case AnswerDone(result) if name != wanted:
                    self._pool.relay = name
                    return result
                case AnswerDone(result):
                    self._hint = self._last_leader = name
                    self._pool.keep_standby(name)
                    return result
                case AnswerUnknown():
                    if self._hint == name:
                        self._hint = None
                    if isinstance(request, Submit):
                        raise OutcomeUnknown(
                            f"the command was sent to {name}, but no response arrived, so it may or may not have been applied"
                        )
                    maybe_applied = maybe_applied or isinstance(request, Renew)
                    trouble = f"{name} did not answer"
                case AnswerRefused():
                    trouble = f"{name} rejected the request: {outcome.reason}"
                    if self._redirected(name, outcome, request) and redirects < REDIRECTS_MAX:
                        redirects += 1
                        avoid = None
                        continue
                    if outcome.reason is RefusedReason.LEASE_EXPIRING:
                        avoid = None  # this is the leader, but the lease's expiry is still undecided
                case str():
                    trouble = outcome
                case _:
                    assert_never(outcome)
            is_stuck = isinstance(outcome, AnswerRefused) and loop.time() - began_s > NEXT_ADDRESS_S
            if is_stuck:  # the connected voters may be a partitioned minority
                self._pool.redial(self._pool.remote_voters())
            report_retry(EngineUnavailable(trouble))
            await self._pause(news, min(deadline - loop.time(), backoff.next_s()))
            redirects = 0
        if maybe_applied:
            raise OutcomeUnknown(f"no answer within {seconds} s: {trouble}")
        raise EngineUnavailable(f"no leader answered within {seconds} s: {trouble}")

    def _redirected(self, name: str, refused: AnswerRefused, request: Request) -> bool:
        """Handle a refusal. Returns True if it names another voter to ask. Raises the errors that only the caller can handle."""
        match refused.reason:
            case RefusedReason.OVERLOADED:
                detail = refused.detail or "too many requests are in flight; retry later"
                raise Overloaded(f"voter {name} rejected the request: {detail}")
            case RefusedReason.DIVERGED:
                raise StateDiverged(
                    f"voter {name} reports that no majority of the nodes has the same state; run `incumbent cluster digest`"
                )
            case RefusedReason.NOT_ALLOWED:
                raise NotAllowed(
                    f"voter {name} does not allow this client to use that election; check its [[allow]] rules"
                )
            case RefusedReason.LEVEL:
                raise Unsupported(
                    f"voter {name} reports that some members don't support this command; upgrade all nodes"
                )
            case RefusedReason.TOO_LARGE:
                raise _too_large(request)
            case RefusedReason.LEASE_EXPIRING | RefusedReason.TRANSFERRING:
                return False
            case RefusedReason.NOT_LEADER:
                self._hint = None if refused.leader is None else name_of(refused.leader)
                self._last_leader = self._hint or self._last_leader
                if refused.leader is not None:
                    self._pool.locate(refused.leader, refused.address)
                return self._hint is not None and self._hint != name
            case _:
                raise ProtocolViolation(
                    f"voter {name} rejected the request for an unexpected reason: {refused.reason}"
                )

    def _choose(self, avoid: str | None, *, anyone: bool = False) -> str:
        """The voter to ask: this process's own voter if it leads, else the known leader, else any voter but `avoid`, which has just failed. The
        former leader has probably died, so only `anyone` includes it. A voter with an open connection responds sooner."""
        local = self._running_local()
        if local is not None:
            if local.summary().role is Role.LEADER:
                return name_of(local.me)
            leader = _leader_known_to(local)
            if leader is not None and leader != avoid and leader in self._local_addresses:
                self._pool.addresses[leader] = self._local_addresses[leader]
                return leader
        if self._hint is not None and self._hint != avoid and self._hint in self._pool.addresses:
            return self._hint
        skipped = (avoid,) if anyone else (avoid, self._last_leader)
        others = [name for name in self._pool.addresses if name not in skipped]
        connected = [name for name in others if self._pool.get(name)]
        return self._random.choice(connected or others or list(self._pool.addresses))

    async def _attempt(
        self, wanted: str, request: Request, seconds: float
    ) -> tuple[str, AnswerOutcome | str]:
        """Send the request once: to `wanted`, or else to a voter that can relay it.

        Returns the receiver with its response, or with a text that says why the request was certainly not sent.
        """
        loop = asyncio.get_running_loop()
        deadline = _attempt_deadline(request, seconds)
        local = self._running_local()
        name = wanted
        try:
            if local is not None and name == name_of(local.me):
                return name, await _ask_local(local, request, deadline)
            caller = self._pool.get(name)
            if caller is None:
                was_leader = wanted == self._supposed_leader()
                async with ResponseTimeout(deadline - loop.time()):
                    name, caller = await self._pool.reach(wanted)
                if was_leader and self._supposed_leader() not in (wanted, None):
                    return wanted, f"voter {wanted} is no longer the leader"
        except TimeoutError:
            return name, f"voter {name} could not be reached in time"
        except (EngineUnavailable, Overloaded) as error:
            return name, str(error)
        if self._is_full(caller, request):
            return name, f"voter {name} has not read this client's earlier requests"
        future = caller.ask(request, relay=name != wanted)
        return name, await self._response(name, caller, future, deadline)

    def _is_full(self, caller: VoterConnection, request: Request) -> bool:
        """Cancelled requests leave the window, but stay in the buffer. They must not take the room of renewals and pings."""
        return not isinstance(request, Renew) and caller.buffered_bytes > 2 * self._window_bytes

    async def _response(
        self, name: str, caller: VoterConnection, future: asyncio.Future[AnswerOutcome], deadline: float
    ) -> AnswerOutcome:
        loop = asyncio.get_running_loop()
        self._sent[future] = name
        # An election ends only the wait for a leader. Other voters respond, however slowly, and a rejection is better than an unknown result.
        if name == self._supposed_leader():
            self._await_leader(future, name)
        else:
            caller.probe()
        overdue = ResponseTimer(deadline - loop.time(), partial(_give_up, future))
        try:
            return await future
        finally:
            overdue.cancel()
            del self._sent[future]
            self._asked.pop(future, None)
            # On a busy event loop, the response to a later ping can look overdue.
            was_answered = (
                future.done() and not future.cancelled() and not isinstance(future.result(), AnswerUnknown)
            )
            if not was_answered and caller.is_unresponsive and not caller.is_retired:
                if self._hint == name:
                    self._hint = None
                self._pool.on_timeout()
                caller.retire()  # also if it has closed, so that its other requests don't repeat this

    def _supposed_leader(self) -> str | None:
        local = self._running_local()
        return self._last_leader if local is None else _leader_known_to(local)

    def _await_leader(self, future: asyncio.Future[AnswerOutcome], leader: str) -> None:
        """Give up this request when `leader` is replaced. It may have been sent before that voter was known to lead."""
        self._asked[future] = leader
        if self._prober is None:
            loop = asyncio.get_running_loop()
            self._prober = loop.call_later(SILENCE_GRACE_S, self._probe, context=Context())

    def _dial(self, name: str, address: Address) -> Coroutine[Any, Any, VoterConnection]:
        on_led = partial(self._on_led, name) if self._local is None else None
        return VoterConnection.dial(
            self._cluster,
            address,
            self._limits,
            self._pool.on_hello,
            on_led,
            self._tls,
            self._secrets,
            insecure=self._insecure,
        )

    async def _caller_while_leading(self, leader: str) -> VoterConnection | None:
        """Return the connection to `leader`, or None as soon as it is replaced. If it hangs, dialling takes seconds."""
        dial = self._pool.dial(leader)
        while not dial.done():
            if leader != self._supposed_leader():
                return None
            news = start_task(self._news.wait())
            try:
                await asyncio.wait([dial, news], return_when=asyncio.FIRST_COMPLETED)
            finally:
                news.cancel()
        return dial.result()

    async def _pause(self, news: asyncio.Event, seconds: float) -> None:
        try:
            async with asyncio.timeout(max(0.0, seconds)):
                await news.wait()
        except TimeoutError:
            pass

    # who leads, without a voter of our own

    def _on_led(self, voter: str, led: LeaderAnnounced) -> None:
        """A voter announces a leader. Requests to a former leader stop waiting."""
        loop = asyncio.get_running_loop()
        self._terms[voter] = led.term
        if led.transferring:
            self._transfers[voter] = loop.time()
        name = name_of(led.leader)
        if led.term < self._term or (led.term == self._term and name == self._hint):
            return
        self._term = led.term
        self._pool.locate(led.leader, led.address)
        self._pool.on_new_leader(name, self._last_leader)
        self._hint = self._last_leader = name
        news, self._news = self._news, asyncio.Event()
        news.set()
        for future, receiver in self._sent.items():
            if receiver == name:
                self._await_leader(future, name)
            elif (
                future in self._asked
                and not self._is_transferring(receiver)
                and (caller := self._pool.get(receiver))
                and caller.silent_for(SILENCE_GRACE_S)
            ):
                _give_up(future)
        loop.call_later(SILENCE_GRACE_S, self._give_up_on_former, name, led.term, False)
        loop.call_later(ATTEMPT_TIMEOUT_S, self._give_up_on_former, name, led.term, True)

    def _probe(self) -> None:
        """Ask leaders that owe an answer whether they are alive. Then their silence is known as soon as another voter leads."""
        self._prober = None
        for name in dict.fromkeys(self._asked.values()):
            if (caller := self._pool.get(name)) is not None:
                caller.probe()
        if self._asked and not self._pool.is_closed:
            self._prober = asyncio.get_running_loop().call_later(SILENCE_GRACE_S, self._probe)

    def _give_up_on_former(self, leader: str, term: int, alive: bool) -> None:  # noqa: FBT001  - called by a timer
        """Give up requests to leaders before `term`: their results are unknown. `alive`: also to voters that are known to run."""
        for future, name in list(self._asked.items()):
            runs = self._terms.get(name, -1) >= term or self._is_transferring(name)
            if name != leader and term == self._term and (alive or not runs):
                _give_up(future)

    def _is_transferring(self, voter: str) -> bool:
        announced_s = self._transfers.get(voter)
        return announced_s is not None and asyncio.get_running_loop().time() - announced_s < TRANSFER_S

    # what the local voter knows

    def _running_local(self) -> Driver | None:
        return self._local if self._local is not None and not self._local.ended else None

    def _follow_local(self) -> None:
        local = self._running_local()
        if local is not None and self._follower is None:
            self._follower = start_task(
                self._follow(local), name="incumbent follows the leader", context=Context()
            )

    async def _follow(self, local: Driver) -> None:
        """When the local voter learns of another leader, requests to the former one stop waiting."""
        former = _leader_known_to(local)
        while not local.ended:
            await local.leadership_changed()
            news, self._news = self._news, asyncio.Event()
            news.set()
            if (leader := _leader_known_to(local)) is not None:
                self._on_local_leader(leader, former)
                former = leader

    def _on_local_leader(self, leader: str, former: str | None) -> None:
        """Give up requests to former leaders, which may have applied them and may never respond."""
        self._pool.on_new_leader(leader, former)
        for future, receiver in self._sent.items():
            if receiver == leader:
                self._await_leader(future, leader)
            elif future in self._asked:
                _give_up(future)
            elif receiver == former:  # sent during the election, so a working voter will reject it
                asyncio.get_running_loop().call_later(ATTEMPT_TIMEOUT_S, _give_up, future)


def _attempt_deadline(request: Request, seconds: float) -> float:
    """Commands and reads can wait for slow disks, so only a silent connection or a new leader ends them early."""
    attempt_s = min(seconds, ATTEMPT_TIMEOUT_S) if isinstance(request, Renew) else seconds
    return asyncio.get_running_loop().time() + attempt_s


def _leader_known_to(local: Driver) -> str | None:
    """Unlike `leadership`, the summary is also current while the voter's disk hangs."""
    leader = local.summary().leader
    return None if leader is None else name_of(leader)


async def _ask_local(local: Driver, request: Request, deadline: float) -> AnswerOutcome:
    match request:
        case Submit(command):
            future = local.submit(command)
        case Read(query, lease):
            future = local.read(query, lease=lease)
        case Renew(lease, patience_ns):
            future = local.renew(lease, patience_ns)
        case _:
            assert_never(request)
    try:
        async with asyncio.timeout_at(deadline):
            outcome = await future
    except TimeoutError:
        return AnswerUnknown()
    match outcome:
        case RequestDone(result):
            return AnswerDone(result)
        case RequestRefused(reason, leader, detail):
            return AnswerRefused(reason, leader, detail=detail)
        case RequestUnknown():
            return AnswerUnknown()
        case _:
            assert_never(outcome)


def _give_up(future: asyncio.Future[AnswerOutcome]) -> None:
    if not future.done():
        future.set_result(AnswerUnknown())


def _too_large(request: Request) -> InvalidInput:
    if isinstance(request, Read):
        return InvalidInput("query", "the response is too large for one frame", "read a smaller range")
    return InvalidInput(
        "command", f"is too large, {encoded_bytes(request)} bytes", "write less data in one request"
    )
