"""What is answered at an etcd's port, in the shapes that its versions and what stands before them give it. Without a server."""

import pytest

from incumbent.engines.etcd.refusals import EtcdRefusal, RefusalReason, answer_of, reason_of

NO_LEASE = b'"message":"etcdserver: requested lease not found"'


@pytest.mark.parametrize(
    ("status", "content", "expected"),
    [
        (404, b'{"error":"etcdserver: requested lease not found","code":5,%b}' % NO_LEASE, RefusalReason.LEASE_NOT_FOUND),
        (404, b'{"code":5,%b}' % NO_LEASE, RefusalReason.LEASE_NOT_FOUND),  # from 3.6 on
        (200, b'{"error":{"grpc_code":5,"http_code":404,%b}}' % NO_LEASE, RefusalReason.LEASE_NOT_FOUND),
        (200, b'{"error":{"code":5,%b}}' % NO_LEASE, RefusalReason.LEASE_NOT_FOUND),
        (500, b'{"code":2,"message":"auth: revision in header is old"}', RefusalReason.TOKEN_BAD),
        (400, b'{"code":3,"message":"etcdserver: too many operations in txn request"}', RefusalReason.TOO_MANY_OPERATIONS),
        (429, b'{"code":8,"message":"grpc: received message larger than max (9 vs. 5)"}', RefusalReason.TOO_LARGE),
        (429, b'{"code":8,"message":"etcdserver: mvcc: database space exceeded"}', RefusalReason.NO_SPACE),
        (500, b'{"code":15,"message":"etcdserver: corrupt cluster"}', RefusalReason.CORRUPT),
        (503, b'{"code":14,"message":"etcdserver: request timed out"}', RefusalReason.UNKNOWN),
        (400, b'{"code":3,"message":"etcdserver: duplicate key given in txn request"}', RefusalReason.INVALID),
        (501, b'{"code":12,"message":"Method Not Allowed"}', RefusalReason.UNSERVED),
        (404, b"404 page not found\n", RefusalReason.UNSERVED),
        (301, b"<html>\r\n<head><title>301 Moved Permanently</title></head>", RefusalReason.UNSERVED),
        (502, b"<html>\r\n<head><title>502 Bad Gateway</title></head>", RefusalReason.UNKNOWN),
        (503, b'{"message":"Service Unavailable"}', RefusalReason.UNKNOWN),
        (504, b"", RefusalReason.UNKNOWN),
        (200, b"<!DOCTYPE html><h1>We are back soon</h1>", RefusalReason.UNKNOWN),
        (200, b'{"result":7}', RefusalReason.UNKNOWN),
        (403, b'{"kind":"Status","code":403,"message":"no"}', RefusalReason.DENIED),
        (413, b"<html><title>413 Request Entity Too Large</title>", RefusalReason.TOO_LARGE),
        (429, b"slow down", RefusalReason.BUSY),
        (400, b"CommonName of client sending a request against gateway will be ignored", RefusalReason.NAMED_CERTIFICATE),
        (421, b"\netcd received your request, but the Host header was unrecognized.\n\nTo", RefusalReason.HOST_UNKNOWN),
    ],
)  # fmt: skip
def test_what_is_no_answer_is_never_taken_for_one(
    status: int, content: bytes, expected: RefusalReason
) -> None:
    """P77: Input from the network never runs code, and never stops a node."""
    with pytest.raises(EtcdRefusal) as caught:
        answer_of(status, content)
    assert reason_of(caught.value) is expected


def test_a_page_is_told_by_its_first_words() -> None:
    with pytest.raises(EtcdRefusal, match=r"^status 503: 503 Service Unavailable$"):
        answer_of(503, b"<html>\n<body><h1>503 Service Unavailable</h1>\nNo server is available</body>")


def test_answers_are_taken_out_of_a_stream_of_one() -> None:
    assert answer_of(200, b'{"result":{"TTL":"5"}}\n') == answer_of(200, b'{"TTL":"5"}') == {"TTL": "5"}
