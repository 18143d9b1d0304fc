"""The example: real processes, one order book, and an active replica that is killed."""

import json
from random import Random

import pytest

from incumbent.demo.matching_engine.__main__ import any_order, main
from incumbent.demo.matching_engine.book import Book
from incumbent.demo.matching_engine.feed import MarketData
from incumbent.demo.matching_engine.judge import Market, judge
from incumbent.recipes.standby import StandbyOutput
from tests.recipes.standby.one_book import run


@pytest.mark.slow
def test_demo_checks_every_book_after_a_kill_and_a_pause(capsys):
    """P70 P71."""
    assert main(["--rounds=1", "--seconds=3", "--symbols=30"]) == 0
    printed = capsys.readouterr().out
    assert all(text in printed for text in ("is killed", "is paused", "30 symbols", "checked: "))


@pytest.mark.slow
async def test_the_market_is_that_of_one_book_although_its_leaders_are_killed(tmp_path):
    """P70 P71."""
    market = await run(f"local://{tmp_path}/engine", tmp_path, kills=3, seconds=2, seed=1)
    assert judge(market) == []
    assert len(market.pauses_ms) == 3
    assert len(market.answers) > 30
    assert len({output.token for output in market.feed}) >= 3


def test_the_feed_alone_gives_the_book_s_depth():
    rng, book, data = Random(1), Book(), MarketData()
    for number in range(1, 400):
        for output in book.apply(any_order("a", number, rng).encode(), 0):
            data.take(output)
        waiting = {name: (side, price, left) for name, side, price, left in json.loads(book.dump())}
        assert data.waiting() == waiting
    best_sell, best_buy = data.depth("sell")[0][0], data.depth("buy")[0][0]
    assert best_buy < best_sell
    assert f"{best_sell}" in data.picture()


def test_feed_keeps_an_order_whose_name_a_market_order_reuses():
    book, data = Book(), MarketData()
    for order in (b"limit x buy 5 99", b"limit y sell 2 100", b"market x buy 3"):
        for output in book.apply(order, 0):
            data.take(output)
    assert data.waiting() == {"x": ("buy", 99, 5)}


def test_the_judge_finds_what_is_wrong():
    book, orders = Book(), [b"limit a buy 5 100", b"limit b sell 3 99", b"cancel a"]
    answers = [(order, tuple(book.apply(order, 0))) for order in orders]
    told = [data for _, outputs in answers for data in outputs]
    feed = [StandbyOutput(number, 1, data) for number, data in enumerate(told)]
    assert judge(Market(answers, feed)) == []
    assert judge(Market(answers, feed[:-2]))  # an answered order is not in the feed
    assert judge(Market(answers, [*feed[:2], *feed[1:]]))  # an output came twice
    assert judge(Market([(orders[0], (b"other",)), *answers[1:]], feed))
    assert judge(Market(answers[:-1], feed))  # applied, and not answered


def test_book_rejects_a_huge_number():
    assert Book().apply(b"limit a buy 5 " + b"9" * 5000, 0)[1:] == [b"rejected: not an order"]


@pytest.mark.parametrize("count", [0, 1, 50])
def test_book_saved_in_parts_is_one_json_list(count, monkeypatch):
    monkeypatch.setattr(f"{Book.__module__}.PART_ORDERS", 7)
    monkeypatch.setattr(f"{Book.__module__}.PART_BYTES", 60)
    saved, book = json.dumps([(f"],[{n}]", "buy", n + 1, 5) for n in range(count)]).encode(), Book()
    book.load(saved)
    assert book.dump() == saved
