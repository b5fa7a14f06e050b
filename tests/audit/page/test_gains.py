"""Each card of the audit page shows only its own part of what other settings would gain."""

from pathlib import Path
from types import SimpleNamespace

from faceloom.audit.page.page import write_page
from faceloom.audit.page.rules.tried_changes import write_tried_changes
from faceloom.audit.prediction import block
from faceloom.builder.request import BuildRequest
from faceloom.builder.summary import advice
from faceloom.curation.manifest.clips import Clip
from tests.curation.ledgers import write_whole_dataset
from tests.curation.shows import show

TOLD = (0, 0, 5, "kept"), (0, 5, 8, "leftover"), (None, 8, 18, "no_face"), (0, 18, 21, "shot_too_short")


def test_a_gain_is_shown_on_the_cards_of_the_footage_that_it_comes_from(visit, tmp_path, monkeypatch):
    """With other lengths, the sample would take in 2 s of the leftover, and the short shot has not been analysed."""
    request = BuildRequest(Path("talks"), tmp_path, "musubi")
    write_whole_dataset(request.dataset, [show(Clip("set", "talk.mp4", "/nowhere.mp4"), *TOLD)])
    longer = block.PredictedSample("new", "longer", "talk.mp4", 0, 7, 0, dataset="set")
    former = block.PredictedSample("gone", "former", "talk.mp4", 0, 5, 0, dataset="set")
    monkeypatch.setattr(block, "_iter_predicted_samples", lambda *_: [longer, former])
    monkeypatch.setattr(block, "_list_open_spans", lambda *_: [(18, 21, 0)])
    monkeypatch.setattr(advice, "recover_requested_recipe", lambda *_: request.recipe)

    lost = [
        SimpleNamespace(name=name, seconds=t1_s - t0_s, full_seconds=t1_s - t0_s) for _, t0_s, t1_s, name in TOLD[1:]
    ]
    result = SimpleNamespace(seconds_in=21, seconds_out=5, reasons=lost)
    tried = []
    summary, _ = advice._suggest_best_changes(request, request.recipe.make_config(), result, 1, tried.append)
    assert "--frames auto would add about 2.0 s, and may add at most 3.0 s" in summary

    write_page(request.dataset, request.audit)
    write_tried_changes(request.audit, tried)
    visit.open(request.audit)
    found = visit.page.locator
    leftover = found(".reasons li", has=found("h3[title=leftover]"))
    assert leftover.locator(".try").inner_text() == "try: --frames auto would add about 2.0 s."
    (shown,) = found(".by-rule .advice strong").all_inner_texts()
    assert shown.startswith("try: --frames auto may add at most 3.0 s")
    assert shown in found("[data-rule=shot_too_short]").inner_text()
