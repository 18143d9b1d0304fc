"""Divides changing keys among changing workers, with at most one owner for each key.

There is no coordinator. The group ``share/NAME`` lists the workers, and each of them computes from it who *should* own a key
(`assignment`). The lock ``share/NAME/KEY`` decides who does (`key`). So workers that disagree can only delay a key. Both are on
one session, so a lost worker leaves the group and releases its keys at the same moment.
"""

from incumbent.recipes.share.share import Share

__all__ = ["Share"]
