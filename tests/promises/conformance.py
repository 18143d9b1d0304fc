"""The promises that each check in `incumbent.engines.conformance` covers.

They are listed here because the checks ship to users, who don't know the numbers.
"""

from collections.abc import Mapping
from typing import Final

COVERED: Final[Mapping[str, tuple[int, ...]]] = {
    "check_a_guard_is_atomic_with_the_write": (33,),
    "check_a_claim_brings_a_cell": (42,),
    "check_a_claim_after_expiry_finds_nothing": (1, 48),
    "check_tokens_rise": (7, 30, 32),
    "check_a_roster_shows_the_leaders_token": (36, 37),
    "check_tokens_rise_over_a_restart": (30,),
    "check_join_is_idempotent": (3, 6),
    "check_concurrent_joins_of_a_session_are_one": (3,),
    "check_leave_compares_the_revision": (3,),
    "check_names_never_interact": (5,),
    "check_bad_names_are_refused": (5,),
    "check_calls_can_be_cancelled": (4,),
    "check_a_waiting_client_works_after_the_holder_dies": (80,),
    "check_short_lived_clients_work_after_the_holder_dies": (80,),
    "check_open_session_is_idempotent": (3,),
    "check_ttl_is_granted_exactly": (16,),
    "check_a_ttl_out_of_range_is_refused": (16,),
    "check_a_session_never_ends_early": (10,),
    "check_release_delay_is_waited_after_silence": (44,),
    "check_the_holders_ttl_decides": (15,),
    "check_a_newcomer_ends_nobody_early": (17,),
    "check_a_session_that_is_over_stays_over": (12,),
    "check_a_garbage_ref_is_refused": (77,),
    "check_a_closed_client_ends_its_watches": (38,),
}
