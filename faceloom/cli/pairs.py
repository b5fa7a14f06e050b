"""``faceloom pairs``: finds videos that show the same motion on different people."""

from collections import Counter
from pathlib import Path
from typing import Annotated

import typer

from faceloom import config
from faceloom.cli.answers import print_json
from faceloom.cli.options import AsJson, ConfigSource, Overrides
from faceloom.errors import CheckFailed
from faceloom.host._plural import pluralize
from faceloom.storage.location import local_path

commands = typer.Typer()


@commands.command("pairs", epilog="Example: faceloom pairs candidates.csv --out pairs.parquet")
def pairs(
    table: Annotated[
        Path,
        typer.Argument(
            metavar="TABLE",
            parser=local_path,
            help="Candidates: two videos in each row, in the columns video and driving. Or the animations.parquet of "
            "`faceloom animate --batch`.",
        ),
    ],
    out: Annotated[
        Path, typer.Option("--out", metavar="FILE", parser=local_path, help="Parquet file for the verdicts.")
    ],
    source: ConfigSource = None,
    overrides: Overrides = None,
    as_json: AsJson = False,
) -> None:
    """Find pairs of videos that show the same motion on different people, which Wan-Animate 2 is trained on.

    The verdicts are for `faceloom export-clips --pairs`. The same command resumes where an interrupted one ended. The exit
    code is 1 if no pair could be measured.
    """
    from faceloom.evaluation.pairing.candidates import read_candidates
    from faceloom.evaluation.pairing.config import PairsConfig
    from faceloom.evaluation.pairing.run import judge

    def say(line: str) -> None:
        typer.echo(line, err=True)

    settings = config.load(PairsConfig, source, overrides or ())
    candidates = read_candidates(table, lambda note: say(f"note: {note}"))
    rows = judge(candidates, out, settings, say, inputs=[table])
    outcomes = Counter(row["outcome"] for row in rows)
    rules = Counter(row["rule"] for row in rows if row["rule"])
    if as_json:
        print_json(
            {"pairs": len(rows), **{name: outcomes[name] for name in ("kept", "rejected", "failed")}, "rules": rules}
        )
    else:
        told = ", ".join(f"{count} × {rule}" for rule, count in rules.most_common())
        typer.echo(
            f"{out}: {pluralize(outcomes['kept'], 'pair')} kept, {outcomes['rejected']} rejected"
            f"{f' ({told})' if told else ''}, {outcomes['failed']} failed"
        )
    if outcomes["failed"] == len(rows):
        raise CheckFailed(
            f"none of the {len(rows)} pairs could be measured; reason for the first: {rows[0]['message']}"
        )
