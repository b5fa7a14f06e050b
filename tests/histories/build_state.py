"""Update a build, and describe what it holds: its takes, its files and the verdicts of its takedowns."""

import json

from tests.exports.export_updates import tree


def plain(*takes):
    return [(take, "plain") for take in takes]


def lasting(folder):
    return {name: data for name, data in tree(folder).items() if "telemetry" not in name}


def read_verdicts(studio):
    receipts = (json.loads(path.read_text()) for path in studio.dataset.glob("takedowns/*.json"))
    return [(each.get("complete"), each.get("left", {})) for each in receipts]


def update(studio, **options):
    studio.build(**options)
    trained = studio.trained()
    assert studio.exported() == trained
    return trained
