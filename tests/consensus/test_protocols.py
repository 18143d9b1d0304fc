"""The table of protocols: everything above takes a protocol from there."""

from random import Random

import msgspec
import pytest

from incumbent.consensus.api import CAMPAIGN_NOTES, SERVING_NOTE, Membership, ReplicaRefusedReason, Saved
from incumbent.consensus.protocols import PROTOCOLS, protocol_named
from incumbent.errors import InvalidInput
from incumbent.ids import DEFAULT_PROTOCOL, NodeId, Term
from incumbent.node.api import RefusedReason
from incumbent.node.node import Node

ALONE = Membership(frozenset({NodeId("a")}))


@pytest.mark.parametrize("name", PROTOCOLS)
def test_a_protocol_names_the_notes_that_metrics_count(name: str) -> None:
    assert {*CAMPAIGN_NOTES, SERVING_NOTE} <= {code.value for code in protocol_named(name).notes}


@pytest.mark.parametrize("name", PROTOCOLS)
def test_a_node_alone_leads_and_its_term_is_not_below_the_restored_one(name: str) -> None:
    protocol = protocol_named(name)
    saved = Saved(protocol.hard_state_at(Term(7)))
    node = Node(NodeId("a"), ALONE, saved, random=Random(1), now_ns=0, protocol=name)
    for _ in range(20):
        if (ready := node.ready(node.deadline_ns)) is not None:
            assert not ready.messages
            node.advance(node.deadline_ns)
        elif not node.status().replica.serving:
            node.deadline_passed(node.deadline_ns)
    assert node.status().replica.serving
    assert node.summary().term > 7


@pytest.mark.parametrize("name", PROTOCOLS)
def test_a_codec_refuses_what_no_voter_sends(name: str) -> None:
    for data in (b"", b"\xff", b"\x91\xa4none", b"\x92\xa6append\xa1\xff"):
        with pytest.raises(msgspec.DecodeError):
            protocol_named(name).decode(data)


def test_an_unknown_protocol_is_refused_with_those_that_exist() -> None:
    with pytest.raises(InvalidInput, match=f"'chubby' is unknown.*{DEFAULT_PROTOCOL}"):
        protocol_named("chubby")


def test_a_node_can_pass_on_every_refusal_of_its_replica() -> None:
    assert {why.value for why in ReplicaRefusedReason} <= {why.value for why in RefusedReason}
