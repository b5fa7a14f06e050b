"""Format the Markdown sections that the cards (``README.md``) of datasets, repacks and exported shards have in common."""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import pyarrow as pa

from faceloom.errors import UserError
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import read_decisions
from faceloom.shards.decisions.spot_checks import describe_latest_checks, list_spot_checks

UNCHECKED_SECTION = """\
## What nobody checked

Faceloom does not check anybody's age, nudity, consent, or whether a face is real.
At most, it records which files declare in their metadata that they are generated.
It does not verify the signatures of such declarations, and a generated file may have no declaration at all.
"""
"""The section on what Faceloom does not check."""
MAX_LISTED_SOURCES = 100
"""The maximum number of sources, or of download addresses, that a table lists."""
CHECKS_KEY = "spot_checks"
"""The key in a record's ``repacked_from`` that holds the sentences on the original dataset's spot checks."""
_HUB_LICENCE_PATTERN = re.compile(r"mit|apache-2\.0|bsd-[23]-clause|cc0-1\.0|cc-by(-nc)?(-sa|-nd)?-4\.0")
"""Matches the licence names that are passed on to the Hugging Face hub as they are."""


def declare_licence(licences: Iterable[str]) -> str:
    """Return the YAML line ``license:`` for the Hugging Face hub, which accepts only its own names.

    The value is ``other`` if there are several licences or an unrecognised one, and ``unknown`` if there is none.
    """
    first, *others = {"-".join(licence.lower().split()) for licence in licences} or {"unknown"}
    return f"license: {first if not others and (first == 'unknown' or _HUB_LICENCE_PATTERN.fullmatch(first)) else 'other'}\n"


def describe_sources(sources: Mapping[tuple[str, str], Counter[str]], counted: Sequence[str]) -> Iterator[str]:
    """Yield the section on sources and licences, with the sources that have the most samples first.

    A source is an input dataset. At most :data:`MAX_LISTED_SOURCES` are listed, but the row of totals covers all.

    Args:
        sources: Counts by source name and licence, both already escaped for Markdown. They must include ``samples``.
        counted: The names of the counts to show as columns.
    """
    yield "## Sources and licences\n"
    yield (
        "The licences are listed as they were declared for the footage."
        + " A kept video may have several samples." * ("kept" in counted)
        + "\n"
    )
    sorted_sources = sorted(sources.items(), key=lambda source: (-source[1]["samples"], source[0]))
    rows = [(*names, *(counts[name] for name in counted)) for names, counts in sorted_sources[:MAX_LISTED_SOURCES]]
    if len(sources) > 1:
        rows.append(
            (
                f"all {len(sources):,}",
                "",
                *(sum(source_counts[name] for source_counts in sources.values()) for name in counted),
            )
        )
    yield from format_table(("source", "licence", *counted), rows)


def summarise_spot_checks(root: Path, record: DatasetRecord, left_out: Callable[[], pa.Table]) -> list[list[str]]:
    """Return sentences on a dataset's latest spot checks, as one list per check.

    If the dataset has none, return those that it inherited from the dataset that it was repacked from.

    Args:
        left_out: Returns the samples that are excluded from training. It is called only if the dataset has checks.
    """
    if checks := list_spot_checks(read_decisions(root)):
        get_rule_label = load_rule_names(record)
        return describe_latest_checks(checks, record, left_out(), lambda rule: escape_cell(get_rule_label(rule)))
    return list(record.config.get("repacked_from", {}).get(CHECKS_KEY, ()))


def inherit_checks(summaries: Sequence[Sequence[str]]) -> list[list[str]]:
    """Adapt the result of :func:`summarise_spot_checks` for a copy, by noting that each check was made on the original."""
    origin_note = "This check was made on the dataset that these clips were taken from."
    return [list(dict.fromkeys([*sentences, origin_note])) for sentences in summaries]


def describe_spot_checks(summaries: Sequence[Sequence[str]]) -> Iterator[str]:
    """Yield the section on spot checks, given the result of :func:`summarise_spot_checks`, or nothing if that is empty."""
    if summaries:
        yield "## Spot check\n"
        yield from ("\n".join(sentences) + "\n" for sentences in summaries)
        yield "Ranges are 95 % confidence intervals. The person who made the check decided what counts as usable.\n"


def load_rule_names(record: DatasetRecord) -> Callable[[str], str]:
    """Return a function that maps the name of a rule to a readable label.

    It returns the bare name if the libraries for curation are not installed, or the recorded configuration cannot be
    read. Labels are not stored in the record, because every new wording would then change its checksum.
    """
    with suppress(ImportError, UserError):
        from faceloom.curation.rules.reasons import name_rule
        from faceloom.curation.stored_settings import recorded_config

        return partial(name_rule, config=recorded_config(record.config))
    return str


def format_table(headings: Sequence[str], rows: Iterable[Sequence[object]]) -> Iterator[str]:
    """Yield the lines of a Markdown table, followed by an empty line. Integers get thousands separators."""
    for row in (headings, ["---"] * len(headings), *rows):
        yield "| " + " | ".join(f"{cell:,}" if isinstance(cell, int) else str(cell) for cell in row) + " |"
    yield ""


def escape_cell(value: object) -> str:
    """Escape a user's text for a Markdown table cell, so that it is neither markup nor a link.

    An empty value becomes ``unknown``.
    """
    line = "".join(character if character.isprintable() else " " for character in str(value or "unknown"))

    # Put a backslash before each special character. An underscore within a word is not markup, and stays as it is.
    return re.sub(r"[\\`*\[\]<>|&~$:]|\b_|_\b", r"\\\g<0>", line)
