"""Store the caption of each row of a video list under the label ``caption``, whatever its column is called.

Readers of a dataset look for captions only under that one label.
"""

from collections.abc import Iterator
from typing import Any

from faceloom.ingest.lists.columns import ColumnLayout
from faceloom.ingest.lists.headings import format_column_option
from faceloom.ingest.lists.sample import ColumnPreview
from faceloom.tables.tables import Row
from faceloom.text.captions import SEVERAL_CAPTIONS_NOTE, choose_headings, find_captions, split_cell
from faceloom.text.placeholders import strip_placeholders


class CaptionColumns:
    """Finds the caption columns of a video list, and copies their text into the label ``caption``.

    Args:
        layout: The meanings of the list's columns.
        preview: Some rows of the list.
        wanted: Whether captions in other columns are used. Otherwise they are only reported, unless ``--column`` names
            them.
    """

    def __init__(self, layout: ColumnLayout, preview: ColumnPreview, *, wanted: bool) -> None:
        # `layout.given` holds the meanings from --column.
        explicit_headings = [heading for heading, meaning in layout.given.items() if meaning == "caption"]
        headings = dict.fromkeys(
            heading for row in preview.rows for heading in row.cells if heading not in layout.given
        )
        chosen_headings, other_headings = choose_headings([*headings], [row.cells for row in preview.rows])
        self._headings = explicit_headings or chosen_headings
        """The columns from which captions are taken, best first."""
        self._other_headings = [] if explicit_headings else other_headings
        """The columns, apart from the best one, that may also hold captions."""
        self._is_enabled = wanted or bool(explicit_headings)
        self._has_several = False
        """Whether any row so far had more than one caption."""
        self._has_new_captions = False
        """Whether any row so far had a caption that was not already its label ``caption``."""

    def relabel(
        self, labels: dict[str, Any], row: Row, whole_row: Row, span_index: int, num_spans: int
    ) -> dict[str, Any]:
        """Return a manifest entry's labels with its caption under ``caption``, if captions are used.

        A different value that was under that label moves to ``captions``, unless that exists too. Placeholders are
        removed from an existing caption in any case.

        Args:
            labels: The entry's labels so far.
            row: The entry's own part of the table row.
            whole_row: The table row before it was split by time span. Its caption cell may hold one caption per span.
            span_index: Which of the row's spans the entry is.
            num_spans: How many spans the row has.
        """
        # Clean an existing caption of placeholders, which are special tokens such as `<video>`.
        caption_key = next((name for name in labels if name.lower() == "caption"), "")
        if isinstance(cell := labels.get(caption_key), str) and (stripped_cell := strip_placeholders(cell)) != cell:
            labels = labels | {caption_key: stripped_cell if any(split_cell(cell)) else None}

        # Take the captions of the best column that has any. If the row's cell has one per span, take only this entry's.
        if not (texts := find_captions(row.cells, self._headings)):
            return labels
        if num_spans > 1 and len(span_captions := split_cell(whole_row.cells.get(self._headings[0]))) == num_spans:
            texts = [span_captions[span_index]]
        self._has_several |= len(texts) > 1

        # Nothing changes if the label already has this caption, apart from whitespace.
        if isinstance(labels.get(caption_key), str) and labels[caption_key].split() == texts[0].split():
            return labels
        self._has_new_captions = True
        if not self._is_enabled:
            return labels
        return {"captions": labels.get(caption_key), **labels, caption_key: None, "caption": texts[0] or None}

    def report(self) -> Iterator[str]:
        """Yield notes on which columns were or were not used as captions. Call this after the last row."""
        if self._has_new_captions:
            best_heading = self._headings[0]
            if not self._is_enabled:
                yield f"the captions in {best_heading!r} are not used; add {format_column_option(best_heading, 'caption')}"
            else:
                yield f"captions from {best_heading!r}" + f"; {SEVERAL_CAPTIONS_NOTE}" * self._has_several
        if self._other_headings:
            names = ", ".join(map(repr, self._other_headings))
            yield (
                f"not used as the caption: {names}; "
                f"to change that, add {format_column_option(self._other_headings[0], 'caption')}"
            )
