"""Makes the caption of a row its label ``caption``, whatever its heading is. Readers know only that label."""

from collections.abc import Iterator
from typing import Any

from faceloom._text.captions import SEVERAL_CAPTIONS_NOTE, choose_headings, find_captions, split_cell
from faceloom._text.placeholders import strip_placeholders
from faceloom.curation.manifest._lists.columns import ColumnLayout
from faceloom.curation.manifest._lists.headings import format_column_option
from faceloom.curation.manifest._lists.sample import ColumnPreview
from faceloom.inputs.tables import Row


class CaptionColumns:
    """The captions of a list. Unless they are ``wanted``, or ``--column`` names them, they are only reported."""

    def __init__(self, layout: ColumnLayout, sample: ColumnPreview, *, wanted: bool, by_form: bool) -> None:
        given = [heading for heading, meaning in layout.given.items() if meaning == "caption"]
        headings = dict.fromkeys(each for row in sample.rows for each in row.cells if each not in layout.given)
        chosen, others = choose_headings([*headings], [row.cells for row in sample.rows], by_form=by_form)
        self._by_form = by_form
        self._headings = given or chosen
        self._others = [] if given else others
        self._wanted = wanted or bool(given)
        self._has_several = self._differs = False

    def relabel(self, labels: dict[str, Any], row: Row, whole: Row, at: int, spans: int) -> dict[str, Any]:
        """The ``labels`` of ``row``, one of the ``spans`` of ``whole``. Even a single row may have a caption for each."""
        own = next((name for name in labels if name.lower() == "caption"), "")
        if isinstance(cell := labels.get(own), str) and (stripped := strip_placeholders(cell)) != cell:
            labels = labels | {own: stripped if any(split_cell(cell)) else None}
        if not (texts := find_captions(row.cells, self._headings, by_form=self._by_form)):
            return labels
        if spans > 1 and len(each := split_cell(whole.cells.get(self._headings[0]), by_form=self._by_form)) == spans:
            texts = [each[at]]
        self._has_several |= len(texts) > 1
        if isinstance(labels.get(own), str) and labels[own].split() == texts[0].split():
            return labels
        self._differs = True
        if not self._wanted:
            return labels
        return {"captions": labels.get(own), **labels, own: None, "caption": texts[0] or None}

    def report(self) -> Iterator[str]:
        """What there is to say after the last row."""
        if self._differs:
            best = self._headings[0]
            if not self._wanted:
                yield f"the captions in {best!r} are not used; add {format_column_option(best, 'caption')}"
            else:
                yield f"captions from {best!r}" + f"; {SEVERAL_CAPTIONS_NOTE}" * self._has_several
        if self._others:
            names = ", ".join(map(repr, self._others))
            yield f"not used as the caption: {names}; to change that, add {format_column_option(self._others[0], 'caption')}"
