"""Finds the columns of a list that hold a box around the person, and reads them.

What is not clearly such a box stays a label, with a note: released versions took every box for one.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import islice

from faceloom.curation.manifest._box_values import Box, parse_box_numbers, validate_box
from faceloom.curation.manifest._lists.headings import format_column_option
from faceloom.curation.manifest._lists.sample import ColumnPreview, get_cell_text, is_mostly_true
from faceloom.curation.manifest._lists.videos import RowVideoFinder
from faceloom.errors import UserError
from faceloom.inputs.cell_values import number
from faceloom.inputs.tables import BadCell, Row, plain

_ORDERS = {
    "xyxy": ("left", "top", "right", "bottom"),
    "xywh": ("left", "top", "width", "height"),
    "xwyh": ("left", "width", "top", "height"),
    "xxyy": ("left", "right", "top", "bottom"),
    "yxyx": ("top", "left", "bottom", "right"),
    "yyxx": ("top", "bottom", "left", "right"),
    "cxcywh": ("cx", "cy", "width", "height"),
}
_SAID = {name: name for name in _ORDERS} | {"ltrb": "xyxy", "ltwh": "xywh", "tlwh": "xywh", "tblr": "yyxx"}
BOX_MEANINGS = ("box", *(f"box_{name}" for name in (*_ORDERS, *_ORDERS["xyxy"], *_ORDERS["cxcywh"])))
"""Those of ``--column``."""

_SIZES = (("w", "h"), ("width", "height"))
_CORNERS = (("x", "y"), ("left", "top"), ("x0", "y0"), ("x1", "y1"), ("xmin", "ymin"))
_CENTRES = (("cx", "cy"), ("xc", "yc"), ("xcenter", "ycenter"), ("centerx", "centery"), ("centrex", "centrey"))
_NAMES = {
    "xyxy": [
        ("left", "top", "right", "bottom"),
        ("x0", "y0", "x1", "y1"),
        ("x1", "y1", "x2", "y2"),
        ("xmin", "ymin", "xmax", "ymax"),
        ("minx", "miny", "maxx", "maxy"),
    ],
    "xywh": [(*corner, *size) for corner in _CORNERS for size in _SIZES],
    "cxcywh": [(*centre, *size) for centre in _CENTRES for size in _SIZES],
}
_BOX = "box|bbox|bb|rect|rectangle|roi|crop|region|face"
_BESIDE = f"{_BOX}|bounding|head|person|speaker|info|meta|metadata|px|pixels|norm|normalized|normalised|rel"
_OF_PERSON = re.compile(f"({_BESIDE})*")
"""The other words of a heading. A ``logo_x`` or a ``mouth_box`` does not choose the person."""
_CELL = re.compile(f"(?:{_BESIDE})*(?:{_BOX})(?:{_BESIDE})*({'|'.join(_SAID)})?(?:px)?|({'|'.join(_SAID)})")
_KEYED = re.compile(r"(\w+)['\"]?\s*[:=]\s*['\"]?([^\s,;'\"})]+)")
_OPENED = 32
"""How many boxes are compared with the size of their videos."""
_OVERHANG = 1.1
"""Detectors draw boxes that reach a little beyond the frame."""


@dataclass(frozen=True)
class BoxColumns:
    """Four columns, or one with four numbers, and their ``order``; "" if that is not known or keys tell it."""

    headings: tuple[str, ...]
    order: str

    def __str__(self) -> str:
        order = f" ({', '.join(_ORDERS[self.order])})" if self.order else ""
        return f"{', '.join(map(repr, self.headings))}{order}"

    def read_box(self, row: Row) -> Box | None:
        """The row's box; None if it has none. Raises :class:`BadCell`."""
        try:
            corners = self.read_corners(row)
            return corners and validate_box(corners)
        except ValueError as error:
            shown = ", ".join(get_cell_text(row, heading) for heading in self.headings)
            raise BadCell(row.table.path, row.line, ", ".join(self.headings), shown, str(error)) from None

    def read_corners(self, row: Row) -> Box | None:
        """Left, top, right and bottom, whether or not they make a box. Raises ``ValueError``."""
        texts = [get_cell_text(row, heading) for heading in self.headings]
        if not any(texts):
            return None
        order = self.order
        values = []
        if len(texts) > 1:
            with suppress(ValueError):
                values = [number(text, comma_is_decimal=row.table.comma_is_decimal) for text in texts]
        elif keyed := dict(_KEYED.findall(texts[0])):
            if len(found := list(_fours(list(keyed)))) == 1:
                order = found[0].order
                values = parse_box_numbers(" ".join(keyed[key] for key in found[0].headings))
        else:
            values = parse_box_numbers(texts[0])
        if len(values) != 4 or not order:
            raise ValueError("is not a box of four numbers")
        at = dict(zip(_ORDERS[order], values, strict=True))
        if "width" not in at:
            return at["left"], at["top"], at["right"], at["bottom"]
        w = at["width"]
        h = at["height"]
        x, y = (at["cx"] - w / 2, at["cy"] - h / 2) if "cx" in at else (at["left"], at["top"])
        if min(w, h) > 2 and all(0 < value < 1 for value in values[:2]):
            raise ValueError("mixes shares of the frame with pixels")
        return round(x, 9), round(y, 9), round(x + w, 9), round(y + h, 9)


class BoxColumnFinder:
    """The box of a list: ``columns`` is None if it has none, and ``note`` says what is doubtful.

    ``given`` has the meanings of ``--column``, and ``free`` the headings without one. Raises :class:`UserError` if the
    meanings do not make one box.
    """

    def __init__(
        self,
        given: Mapping[str, str],
        free: Sequence[str],
        sample: ColumnPreview,
        videos: RowVideoFinder,
        *,
        of_manifest: bool,
    ) -> None:
        self._sample = sample
        self._videos = videos
        self.columns: BoxColumns | None = None
        self.note: str | None = None
        if meant := {heading: meaning for heading, meaning in given.items() if meaning in BOX_MEANINGS}:
            columns = _given(meant)
            if (ordered := self._ordered(columns)) is None:
                raise UserError(f"--column: {self._ask_order(columns)}")
            self.columns, self.note = ordered, self._beyond(ordered)
        elif of_manifest and "box" in free:
            self.columns = BoxColumns(("box",), "xyxy")
        elif found := [
            each for each in (*_fours(free), *self._cells(free)) if sample.get_filled_rows(each.headings[0])
        ]:
            self._choose(found)

    def _cells(self, headings: Sequence[str]) -> Iterator[BoxColumns]:
        for heading in headings:
            named = _CELL.fullmatch(plain(heading))
            if named and is_mostly_true(len(re.findall(r"[\d.]+", text)) >= 4 for text in self._sample.texts(heading)):
                yield BoxColumns((heading,), _SAID.get(named[1] or named[2], ""))

    def _choose(self, found: Sequence[BoxColumns]) -> None:
        first = found[0]
        columns = self._ordered(first)
        if len(found) > 1:
            doubt = f"{' and '.join(map(str, found))} could each be the box; choose one, as in {_options(first)}"
        elif columns is None:
            doubt = self._ask_order(first)
        elif not is_mostly_true(self._box(columns, row) for row in self._rows(columns)):
            doubt = (
                f"the values of {columns} do not make boxes; fix them, or say what each is, as in {_options(columns)}"
            )
        elif self._may_be_percent(columns):
            doubt = f"{columns} may be percent; divide them by 100 or, if they are pixels, add {_options(columns)}"
        elif not is_mostly_true(self._fits(columns, _OVERHANG)):
            doubt = f"{self._beyond(columns)}, or add {_options(columns)}"
        else:
            self.columns, self.note = columns, self._beyond(columns)
            return
        self.note = f"no box is read, so the columns are only labels: {doubt}"

    def _ordered(self, columns: BoxColumns) -> BoxColumns | None:
        """``columns`` with the only order in which all values are boxes within their videos; None if there is no such."""
        if columns.order or is_mostly_true(map(_KEYED.search, self._sample.texts(columns.headings[0]))):
            return columns
        ways = [replace(columns, order=order) for order in _ORDERS]
        rows = [row for row in self._rows(columns) if any(self._box(way, row) for way in ways)]
        possible = {
            tuple(self._box(way, row) for row in rows): way
            for way in reversed(ways)
            if all(self._box(way, row) and min(way.read_corners(row) or ()) >= 0 for row in rows)
            and all(self._fits(way, 1))
        }
        # The rarer orders only raise doubt: a box that overhangs must not be taken for one of them.
        ways = list(possible.values())
        return ways[0] if rows and len(ways) == 1 and ways[0].order in ("xyxy", "xywh") else None

    def _ask_order(self, columns: BoxColumns) -> str:
        (heading,) = columns.headings
        return (
            f"the numbers of {heading!r} do not tell their order; add {format_column_option(heading, 'box_xyxy')} for left, top, right, "
            f"bottom, or {format_column_option(heading, 'box_xywh')} for left, top, width, height"
        )

    def _rows(self, columns: BoxColumns) -> list[Row]:
        return self._sample.get_filled_rows(columns.headings[0])

    @staticmethod
    def _box(columns: BoxColumns, row: Row) -> Box | None:
        try:
            return columns.read_box(row)
        except BadCell:
            return None

    def _sized(self, columns: BoxColumns) -> Iterator[tuple[Row, Box, tuple[float, float] | None]]:
        """The first rows that have a box, each with its corners as written and with the size of the frame in their unit."""
        for row in islice(self._rows(columns), _OPENED):
            if (box := self._box(columns, row)) and (corners := columns.read_corners(row)):
                yield row, corners, (1, 1) if max(box) <= 1 else self._videos.size(row)

    def _fits(self, columns: BoxColumns, overhang: float) -> list[bool]:
        return [
            size is None or (box[2] <= overhang * size[0] and box[3] <= overhang * size[1])
            for _, box, size in self._sized(columns)
        ]

    def _may_be_percent(self, columns: BoxColumns) -> bool:
        return all(size and min(size) > 200 and max(box) <= 100 for _, box, size in self._sized(columns))

    def _beyond(self, columns: BoxColumns) -> str | None:
        for (row, _, size), fits in zip(self._sized(columns), self._fits(columns, _OVERHANG), strict=True):
            if size and not fits:
                frame = "frame" if size == (1, 1) else f"video of {size[0]:.0f}×{size[1]:.0f} px"
                return (
                    f"the box in line {row.line} reaches beyond its {frame}; if the boxes were drawn at another size, "
                    "give them as shares of the frame"
                )
        return None


def _fours(headings: Sequence[str]) -> Iterator[BoxColumns]:
    """The sets of four headings that differ only as the sides of a box do."""
    by_plain = {plain(heading): heading for heading in headings}
    taken: set[str] = set()
    for order, spellings in _NAMES.items():
        for names in spellings:
            for text, heading in by_plain.items():
                for place in re.finditer(names[0], text):
                    before, after = text[: place.start()], text[place.end() :]
                    four = tuple(by_plain.get(f"{before}{name}{after}", "") for name in names)
                    # Beside four sides, a width and a height are those of the video, or say nothing new.
                    if all(four) and heading not in taken and _OF_PERSON.fullmatch(before + after):
                        taken.add(heading)
                        yield BoxColumns(four, order)


def _given(meant: Mapping[str, str]) -> BoxColumns:
    parts = {meaning.removeprefix("box").lstrip("_"): heading for heading, meaning in meant.items()}
    if len(meant) == 1 and (order := next(iter(parts))) in ("", *_ORDERS):
        named = _CELL.fullmatch(plain(parts[order]))
        return BoxColumns((parts[order],), order or _SAID.get(named[1] or named[2] if named else "", ""))
    for order, sides in _ORDERS.items():
        if len(meant) == 4 and parts.keys() == set(sides):
            return BoxColumns(tuple(parts[side] for side in sides), order)
    raise UserError(
        f"{' '.join(format_column_option(*each) for each in meant.items())}: that is not one box; give one column as box_xyxy or "
        "box_xywh, or four as box_left, box_top, and box_right, box_bottom or box_width, box_height"
    )


def _options(columns: BoxColumns) -> str:
    if len(columns.headings) == 1:
        return format_column_option(columns.headings[0], f"box_{columns.order or 'xyxy'}")
    sides = zip(columns.headings, _ORDERS[columns.order], strict=True)
    return " ".join(format_column_option(heading, f"box_{side}") for heading, side in sides)
