"""Compares what ``explain``, ``inspect``, the audit page, the review and the card say of each rule."""

import json
import re
from unittest.mock import patch

from faceloom.audit.sheets import rejected_footage
from tests.review.serving import served


def compare_places(dataset, page, run, visit, folder):
    """Returns the rules that have rejected something."""
    query = "SELECT source_key, rule, value FROM stretches WHERE outcome = 'rejected' AND t1_s - t0_s >= 0.5"
    stretches = json.loads(run("audit", "sql", dataset, query, "--json")[1])
    rules = {each["rule"] for each in stretches}
    with served(dataset) as server:
        labels = {each["rule"]: each["label"] for each in server.get("reasons")}
        cards = json.dumps(server.cards(view="rejected"), ensure_ascii=False)
    with patch.object(rejected_footage, "write_text", wraps=rejected_footage.write_text) as written:
        assert run("inspect", dataset, *(f"--rule={rule}" for rule in rules), "--out", folder / "sheets")[0] == 0
    sheets = "\n".join(call.args[3] for call in written.call_args_list)
    assert not re.search("no longer|has changed|crashed", sheets)
    visit.open(page)
    for stretch in stretches:
        rule, label = stretch["rule"], labels[stretch["rule"]]
        told = " ".join(run("explain", dataset, stretch["source_key"])[1].split())
        assert all(f"{label} ({rule}): " in text for text in (told, sheets)), (rule, told, sheets)
        assert re.search(rf"^\| {rule} \|.*\| {re.escape(label)} \|$", (dataset / "README.md").read_text(), re.M)
        assert label in visit.page.locator(f".card[data-rule={rule}] h3").text_content().lower()
        if (found := re.search(rf"to pass the filter {rule} \({re.escape(label)}\): --set (\S+)=", told)) and not found[
            1
        ].startswith("window.min_"):
            assert f"{found[1]}=" in " ".join(visit.page.locator(f"[data-rule={rule}] .advice").all_text_contents())
            reason = re.search(rf"\({rule}\): (.*?imum .*?\))", told)[1]
            assert all(reason in text for text in (sheets, cards))
    return rules
