"""``faceloom pairs``: find pairs of videos that show the same motion on different people.

Each candidate pair is kept, is rejected by a *rule* (a filter with a threshold), or fails because it cannot be measured.
"""

from collections import Counter
from pathlib import Path
from typing import Annotated

import typer

from faceloom import config
from faceloom.cli.options import AsJson, ConfigSource, Overrides
from faceloom.cli.output import print_json
from faceloom.errors import CheckFailed
from faceloom.host.messages.plural import pluralize
from faceloom.storage.location import local_path

commands = typer.Typer()


@commands.command("pairs", epilog="Example: faceloom pairs candidates.csv --out pairs.parquet")
def pairs(
    table: Annotated[
        Path,
        typer.Argument(
            metavar="TABLE",
            parser=local_path,
            help="Table of candidate pairs, with one pair of videos per row in the columns video and driving. You "
            "can also pass the animations.parquet that `faceloom animate --batch` writes.",
        ),
    ],
    out: Annotated[
        Path,
        typer.Option(
            "--out", metavar="FILE", parser=local_path, help="Parquet file to write, with the result for each pair."
        ),
    ],
    source: ConfigSource = None,
    overrides: Overrides = None,
    as_json: AsJson = False,
) -> None:
    """Find pairs of videos that show the same motion on different people, as training data for Wan-Animate 2.

    Pass the resulting file to `faceloom export-clips --pairs`. If the command is interrupted, run it again to resume. The
    exit code is 1 if no pair could be measured.
    """
    from faceloom.evaluation.pairing.candidates import read_candidates
    from faceloom.evaluation.pairing.config import PairsConfig
    from faceloom.evaluation.pairing.runner import judge

    def print_to_stderr(line: str) -> None:
        typer.echo(line, err=True)

    settings = config.load(PairsConfig, source, overrides or ())
    candidates = read_candidates(table, lambda note: print_to_stderr(f"note: {note}"))
    verdicts = judge(candidates, out, settings, print_to_stderr, inputs=[table])
    outcome_counts = Counter(verdict["outcome"] for verdict in verdicts)
    rule_counts = Counter(verdict["rule"] for verdict in verdicts if verdict["rule"])
    if as_json:
        print_json(
            {
                "pairs": len(verdicts),
                **{name: outcome_counts[name] for name in ("kept", "rejected", "failed")},
                "rules": rule_counts,
            }
        )
    else:
        rules_text = ", ".join(f"{count} × {rule}" for rule, count in rule_counts.most_common())
        typer.echo(
            f"{out}: {pluralize(outcome_counts['kept'], 'pair')} kept, {outcome_counts['rejected']} rejected"
            f"{f' ({rules_text})' if rules_text else ''}, {outcome_counts['failed']} failed"
        )
    if outcome_counts["failed"] == len(verdicts):
        raise CheckFailed(
            f"none of the {len(verdicts)} pairs could be measured; the first one failed with: {verdicts[0]['message']}"
        )
