"""Suggests the name that a mistyped word was meant to be."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable


def did_you_mean(
    word: str,
    known: Iterable[str],
    exactly: Collection[str] = (),
    *,
    key: Callable[[str], str] = str.lower,
    show: Callable[[str], str] = str,
) -> str:
    """Return a suggestion to add to an error message; "" if no word is similar.

    Args:
        word: The word that was typed.
        known: The valid words.
        exactly: Words among them that are suggested only if a single typing error
            separates them from `word`, because their effect cannot be undone.
        key: Returns the letters of a word that are compared.
        show: Returns a word as the suggestion writes it.
    """
    from difflib import get_close_matches  # noqa: PLC0415 - rare, and 2 ms to load

    typed, by_letters = key(word), {key(name): name for name in known}
    for letters in get_close_matches(typed, by_letters, n=3):
        near = by_letters[letters]
        if near not in exactly or _one_slip(typed, letters):
            return f"; did you mean {show(near)}?"
    return ""


def _one_slip(typed: str, meant: str) -> bool:
    """Whether one letter is wrong, missing or too many, or two have changed places."""
    longer, shorter = sorted((typed, meant), key=len, reverse=True)
    if len(longer) - len(shorter) == 1:
        return any(longer[:i] + longer[i + 1 :] == shorter for i in range(len(longer)))
    wrong = [i for i, (a, b) in enumerate(zip(typed, meant, strict=False)) if a != b]
    if len(longer) != len(shorter) or len(wrong) > 2:
        return False
    first, last = (wrong or [0])[0], (wrong or [0])[-1]
    swapped = last - first == 1 and typed[first] == meant[last]
    return len(wrong) < 2 or (swapped and typed[last] == meant[first])
