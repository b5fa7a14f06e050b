"""The sections that every card has: the card of a dataset, of a repack, and of exported shards."""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import pyarrow as pa

from faceloom.errors import UserError
from faceloom.shards._decisions.decisions import read_decisions
from faceloom.shards._decisions.spot_checks import describe_latest_checks, list_spot_checks
from faceloom.shards.dataset import DatasetRecord

UNCHECKED_SECTION = """\
## What nobody checked

Faceloom does not check anybody's age, nudity, consent, or whether a face is real.
At most, it notes which files declare that they are generated.
It verifies no signature, and a generated file may declare nothing.
"""
MAX_LISTED_SOURCES = 100
CHECKS_KEY = "spot_checks"
"""In ``repacked_from``: what the spot checks of the original said."""
_HUB_LICENCE = re.compile(r"mit|apache-2\.0|bsd-[23]-clause|cc0-1\.0|cc-by(-nc)?(-sa|-nd)?-4\.0")


def declare_licence(licences: Iterable[str]) -> str:
    """The line of YAML for the Hugging Face hub, which takes only its own names."""
    first, *others = {"-".join(each.lower().split()) for each in licences} or {"unknown"}
    return f"license: {first if not others and (first == 'unknown' or _HUB_LICENCE.fullmatch(first)) else 'other'}\n"


def describe_sources(sources: Mapping[tuple[str, str], Counter[str]], counted: Sequence[str]) -> Iterator[str]:
    """``sources`` has the numbers that are ``counted``, with ``samples``, by source and licence. Names are Markdown."""
    yield "## Sources and licences\n"
    yield (
        "The licences are as they were given with the footage."
        + " A kept clip may have several samples." * ("kept" in counted)
        + "\n"
    )
    ordered = sorted(sources.items(), key=lambda source: (-source[1]["samples"], source[0]))
    rows = [(*names, *(counts[name] for name in counted)) for names, counts in ordered[:MAX_LISTED_SOURCES]]
    if len(sources) > 1:
        rows.append((f"all {len(sources):,}", "", *(sum(each[name] for each in sources.values()) for name in counted)))
    yield from format_table(("source", "licence", *counted), rows)


def summarise_spot_checks(root: Path, record: DatasetRecord, left_out: Callable[[], pa.Table]) -> list[list[str]]:
    """The sentences on each spot check of a dataset, or else of the dataset that it was repacked from."""
    if checks := list_spot_checks(read_decisions(root)):
        name = load_rule_names(record)
        return describe_latest_checks(checks, record, left_out(), lambda rule: escape_cell(name(rule)))
    return list(record.config.get("repacked_from", {}).get(CHECKS_KEY, ()))


def inherit_checks(told: Sequence[Sequence[str]]) -> list[list[str]]:
    """What :func:`summarise_spot_checks` has ``told``, for clips that were taken from that dataset."""
    origin = "This check was made on the dataset that these clips were taken from."
    return [list(dict.fromkeys([*sentences, origin])) for sentences in told]


def describe_spot_checks(told: Sequence[Sequence[str]]) -> Iterator[str]:
    """Nothing if none was made."""
    if told:
        yield "## Spot check\n"
        yield from ("\n".join(sentences) + "\n" for sentences in told)
        yield "Ranges are 95 % confidence intervals. Whoever made the check decided what is fit.\n"


def load_rule_names(record: DatasetRecord) -> Callable[[str], str]:
    """Gives the label of a rule; its bare name in an installation that lacks the libraries for curation.

    Labels in the record would change its checksum with every new wording.
    """
    with suppress(ImportError, UserError):
        from faceloom.curation.config import recorded_config
        from faceloom.curation.rules.reasons import name_rule

        return partial(name_rule, config=recorded_config(record.config))
    return str


def format_table(headings: Sequence[str], rows: Iterable[Sequence[object]]) -> Iterator[str]:
    """The lines of a Markdown table."""
    for row in (headings, ["---"] * len(headings), *rows):
        yield "| " + " | ".join(f"{cell:,}" if isinstance(cell, int) else str(cell) for cell in row) + " |"
    yield ""


def escape_cell(given: object) -> str:
    """Text of a user as a cell of a Markdown table, in which it can be neither markup nor a link."""
    line = "".join(character if character.isprintable() else " " for character in str(given or "unknown"))
    return re.sub(r"[\\`*\[\]<>|&~$:]|\b_|_\b", r"\\\g<0>", line)
