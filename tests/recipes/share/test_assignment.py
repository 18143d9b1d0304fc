import math
from fractions import Fraction
from itertools import pairwise
from statistics import mean

import pytest
from hypothesis import given
from hypothesis import strategies as st

from incumbent.recipes.share.assignment import assign, digest

keys = st.lists(st.text(min_size=1, max_size=4), unique=True, max_size=60)
workers = st.lists(st.text(min_size=1, max_size=4), unique=True, min_size=1, max_size=12)


def owners(keys, workers):
    return {key: worker for worker, own in assign(keys, workers).items() for key in own}


@given(keys, workers)
def test_each_key_has_one_worker_and_no_worker_has_too_many(keys, workers):
    assigned = assign(keys, workers)
    assert sorted(key for own in assigned.values() for key in own) == sorted(keys)
    assert max(map(len, assigned.values())) <= math.ceil(Fraction(115, 100) * len(keys) / len(workers))


@given(keys, workers, st.randoms())
def test_the_order_of_the_lists_does_not_matter(keys, workers, rng):
    assert assign(rng.sample(keys, len(keys)), rng.sample(workers, len(workers))) == assign(keys, workers)
    assert digest(rng.sample(keys, len(keys))) == digest(keys)


def test_without_workers_nothing_is_assigned():
    assert assign(["a"], []) == {}


@pytest.mark.parametrize(
    ("key_count", "worker_count", "ratio_max"), [(60, 4, 1.2), (400, 8, 1.2), (60, 10, 1.6)]
)
def test_a_worker_moves_little_more_than_its_own_part(key_count, worker_count, ratio_max):
    def moved(trial):
        keys = [f"{trial}-{number}" for number in range(key_count)]
        workers = [f"worker-{trial}-{number}" for number in range(worker_count)]
        before = owners(keys, workers[1:])
        after = owners(keys, workers)
        return sum(before[key] != after[key] for key in keys)

    assert mean(map(moved, range(10))) <= ratio_max * key_count / worker_count


def test_a_new_key_moves_few_others():
    keys = [str(number) for number in range(220)]
    results = [owners(keys[:count], "abcde") for count in range(200, 221)]
    moved = [sum(before[key] != after[key] for key in before) for before, after in pairwise(results)]
    assert mean(moved) < 1


def test_every_release_gets_this_result():
    assert "".join(worker for _, worker in sorted(owners(list("0123456789"), "abc").items())) == "accabbabba"
    assert digest(["a", "b"]) == "ffc151170352baa3"
