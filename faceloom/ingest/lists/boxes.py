"""Find and read the columns of a video list that hold a bounding box around the person.

A box is either four columns, or one column with four numbers in each cell. Its *order*, such as ``xyxy`` or ``xywh``,
says what the four numbers mean. Two columns may instead give the centre of the face, as a box without size.

A box whose order or unit is unclear is refused, because without it every person in
a video would get the name in its first row. ``--column HEADING=label`` keeps the columns as plain metadata.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path

from faceloom.curation.manifest.box_values import Box, parse_box_numbers, validate_box
from faceloom.errors import UserError
from faceloom.ingest.lists.frame_numbers import is_vox_metadata
from faceloom.ingest.lists.headings import format_column_option
from faceloom.ingest.lists.sample import ColumnPreview, get_cell_text, is_mostly_true
from faceloom.ingest.lists.videos import RowVideoFinder
from faceloom.tables.cell_values import number
from faceloom.tables.tables import BadCell, Row
from faceloom.text.cells import plain

_ORDERS = {
    "xyxy": ("left", "top", "right", "bottom"),
    "xywh": ("left", "top", "width", "height"),
    "xwyh": ("left", "width", "top", "height"),
    "xxyy": ("left", "right", "top", "bottom"),
    "yxyx": ("top", "left", "bottom", "right"),
    "yyxx": ("top", "bottom", "left", "right"),
    "cxcywh": ("cx", "cy", "width", "height"),
}
"""Maps the name of each order to the meanings of its four numbers."""
_POINT_ORDER = "cxcy"
_SIDES = _ORDERS | {_POINT_ORDER: ("cx", "cy")}
"""The meanings of the numbers in each order, and of the two numbers of a point."""
_ORDER_ALIASES = {name: name for name in _ORDERS} | {"ltrb": "xyxy", "ltwh": "xywh", "tlwh": "xywh", "tblr": "yyxx"}
"""Maps each way in which a heading can spell an order to its name in :data:`_ORDERS`."""
BOX_MEANINGS = ("box", *(f"box_{name}" for name in (*_ORDERS, *_ORDERS["xyxy"], *_ORDERS["cxcywh"])))
"""The meanings that ``--column HEADING=MEANING`` accepts for a box, or for one of its coordinates."""

_SIZE_NAMES = (("w", "h"), ("width", "height"))
_CORNER_NAMES = (("x", "y"), ("left", "top"), ("x0", "y0"), ("x1", "y1"), ("xmin", "ymin"))
_CENTRE_NAMES = (("cx", "cy"), ("xc", "yc"), ("xcenter", "ycenter"), ("centerx", "centery"), ("centrex", "centrey"))
_COORDINATE_NAMES = {
    "xyxy": [
        ("left", "top", "right", "bottom"),
        ("x0", "y0", "x1", "y1"),
        ("x1", "y1", "x2", "y2"),
        ("xmin", "ymin", "xmax", "ymax"),
        ("minx", "miny", "maxx", "maxy"),
    ],
    "xywh": [(*corner, *size) for corner in _CORNER_NAMES for size in _SIZE_NAMES],
    "cxcywh": [(*centre, *size) for centre in _CENTRE_NAMES for size in _SIZE_NAMES],
}
"""For each order, the sets of four column names or keys that imply it."""
_BOX_WORDS = "box|bbox|bb|rect|rectangle|roi|crop|region|face"
"""The words that mean a box, as a regular expression."""
_QUALIFIER_WORDS = (
    f"{_BOX_WORDS}|bounding|head|person|speaker|info|meta|metadata|px|pixels|norm|normalized|normalised|rel"
)
"""The words that may accompany a coordinate or a box in a heading, as a regular expression."""
_PERSON_QUALIFIER_PATTERN = re.compile(f"({_QUALIFIER_WORDS})*")
"""Matches the rest of a coordinate's heading if the box selects a person. A ``logo_x`` or a ``mouth_box`` does not."""
_BOX_HEADING_PATTERN = re.compile(
    f"(?:{_QUALIFIER_WORDS})*(?:{_BOX_WORDS})(?:{_QUALIFIER_WORDS})*"
    f"({'|'.join(_ORDER_ALIASES)})?(?:px)?|({'|'.join(_ORDER_ALIASES)})"
)
"""Matches the normalised heading of a column that holds a whole box. Group 1 or 2 is the order, if it states one."""
_KEY_VALUE_PATTERN = re.compile(r"(\w+)['\"]?\s*[:=]\s*['\"]?([^\s,;'\"})]+)")
"""Matches one named coordinate in a cell, such as ``"x": 10`` or ``x=10``."""
_MAX_CHECKED_BOXES = 32
"""How many boxes are compared with the frame size of their videos."""
_MAX_OVERHANG = 1.1
"""A box may extend to this multiple of the frame's size, because detectors draw boxes that reach a little beyond it."""


@dataclass(frozen=True)
class BoxColumns:
    """The columns that hold a box.

    Attributes:
        headings: Four columns with one number each, one column with four numbers, or the two columns of a point.
        order: A key of :data:`_SIDES`, or "" if the order is unknown or each cell names its coordinates.
        size_headings: The columns with the width and the height of the frame in which the box was drawn, if any.
        allows_point: Whether a box without width and height is valid.
    """

    headings: tuple[str, ...]
    order: str
    size_headings: tuple[str, ...] = ()
    allows_point: bool = False

    def __str__(self) -> str:
        order = f" ({', '.join(_SIDES[self.order])})" if self.order else ""
        return f"{', '.join(map(repr, self.headings))}{order}"

    def read_box(self, row: Row) -> Box | None:
        """Return a row's validated box as ``(left, top, right, bottom)``, or None if its cells are empty.

        Raises:
            BadCell: If the values do not form a usable box.
        """
        try:
            corners = self.read_corners(row)
            return corners and validate_box(corners, allows_point=self.allows_point)
        except ValueError as error:
            cell_texts = ", ".join(get_cell_text(row, heading) for heading in self.headings)
            raise BadCell(row.table.path, row.line, ", ".join(self.headings), cell_texts, str(error)) from None

    def read_corners(self, row: Row) -> Box | None:
        """Return a row's ``(left, top, right, bottom)`` without validating them, or None if its cells are empty.

        Raises:
            ValueError: If there are not four numbers in a known order, or if a position in fractions has a size in
                pixels.
        """
        texts = [get_cell_text(row, heading) for heading in self.headings]
        if not any(texts):
            return None

        # Read the numbers from four cells, from one cell whose keys give the order, or from one cell of bare numbers.
        order = self.order
        values = []
        if len(texts) > 1:
            with suppress(ValueError):
                values = [number(text, comma_is_decimal=row.table.comma_is_decimal) for text in texts]
        elif text_by_key := dict(_KEY_VALUE_PATTERN.findall(texts[0])):
            if len(key_sets := list(_find_four_column_boxes(list(text_by_key)))) == 1:
                order = key_sets[0].order
                values = parse_box_numbers(" ".join(text_by_key[key] for key in key_sets[0].headings))
        else:
            values = parse_box_numbers(re.sub(r"(?<=\d)-(?=\d)", " ", texts[0]))  # as in 10-20-30-40
        if order == _POINT_ORDER:
            if len(values) != 2:
                raise ValueError("is not a point of two numbers")
            return values[0], values[1], values[0], values[1]
        if len(values) != 4 or not order:
            raise ValueError("is not a box of four numbers")
        if self.size_headings:
            size = [number(get_cell_text(row, heading), comma_is_decimal=False) for heading in self.size_headings]
            if min(size) <= 0:
                raise ValueError("has no frame size")
            values = [value / length for value, length in zip(values, size * 2, strict=True)]

        coordinates = dict(zip(_ORDERS[order], values, strict=True))
        if "width" not in coordinates:
            return coordinates["left"], coordinates["top"], coordinates["right"], coordinates["bottom"]
        w = coordinates["width"]
        h = coordinates["height"]
        x, y = (
            (coordinates["cx"] - w / 2, coordinates["cy"] - h / 2)
            if "cx" in coordinates
            else (coordinates["left"], coordinates["top"])
        )

        # A position between 0 and 1 is in fractions of the frame, but a size above 2 can only be in pixels.
        if min(w, h) > 2 and all(0 < value < 1 for value in values[:2]):
            raise ValueError("mixes fractions of the frame with pixels")

        # Round away the floating-point error of the sums.
        return round(x, 9), round(y, 9), round(x + w, 9), round(y + h, 9)


class BoxColumnFinder:
    """Decides which columns of a video list hold the person's box.

    Args:
        path: The list's file, for messages.
        explicit_meanings: Maps headings to the meanings that ``--column`` gave them.
        free_headings: The headings without such a meaning.
        preview: Some rows of the list.
        videos: Provides the frame size of a row's video.
        of_manifest: Whether the list is a manifest that was saved as a table. Its column ``box`` is then used unchecked.

    Attributes:
        columns: The box columns, or None if no box is read.
        note: A message for the user about a box that extends beyond its frame, or about an unused point, or None.

    Raises:
        UserError: If the meanings from ``--column`` do not describe one box in a known order, or if the order or
            the unit of a box is unclear.
    """

    def __init__(
        self,
        path: Path,
        explicit_meanings: Mapping[str, str],
        free_headings: Sequence[str],
        preview: ColumnPreview,
        videos: RowVideoFinder,
        *,
        of_manifest: bool,
    ) -> None:
        self._sample = preview
        """The previewed rows of the list."""
        self._videos = videos
        self.columns: BoxColumns | None = None
        self.note: str | None = None
        if box_meanings := {
            heading: meaning for heading, meaning in explicit_meanings.items() if meaning in BOX_MEANINGS
        }:
            columns = _build_explicit_columns(box_meanings)
            if (ordered_columns := self._infer_order(columns)) is None:
                raise UserError(f"--column: {self._describe_unknown_order(columns)}")
            self.columns = ordered_columns
            self.note = self._describe_overhang(ordered_columns)
        elif of_manifest and "box" in free_headings:
            self.columns = BoxColumns(("box",), "xyxy", allows_point=True)
        elif is_vox_metadata(preview.top) and "bbox" in free_headings:
            # In VoxCeleb's ``vox-metadata.csv``, the box is in pixels of a frame with the row's width and height.
            self.columns = BoxColumns(("bbox",), "xyxy", ("width", "height"))
        elif candidates := [
            candidate
            for candidate in (*_find_four_column_boxes(free_headings), *self._find_single_column_boxes(free_headings))
            if preview.get_filled_rows(candidate.headings[0]) and not self._is_picture_crop(candidate, preview.top)
        ]:
            self.columns = self._require_clear(path, candidates)
            self.note = self._describe_overhang(self.columns)
        elif point := _find_point_columns(free_headings):
            self.note = f"if {point} give the centre of the face to track, add {_format_box_options(point)}"

    def _is_picture_crop(self, columns: BoxColumns, headings: Sequence[str]) -> bool:
        """Return whether this is Open-Sora-Plan's ``crop``, which removes subtitles and borders but selects nobody."""
        is_open_sora_plan = columns.headings == ("crop",) and ("cut" in headings or "cap" in headings)
        return is_open_sora_plan and self._infer_order(columns) is None

    def _find_single_column_boxes(self, headings: Sequence[str]) -> Iterator[BoxColumns]:
        """Yield the columns whose heading names a box, and whose cells mostly hold at least four numbers."""
        for heading in headings:
            heading_match = _BOX_HEADING_PATTERN.fullmatch(plain(heading))
            if heading_match and is_mostly_true(
                len(re.findall(r"[\d.]+", text)) >= 4 for text in self._sample.texts(heading)
            ):
                yield BoxColumns((heading,), _ORDER_ALIASES.get(heading_match[1] or heading_match[2], ""))

    def _require_clear(self, path: Path, candidates: Sequence[BoxColumns]) -> BoxColumns:
        """Return the only candidate, with its order. Raise :class:`UserError` if there are several, or it is doubtful."""
        first_candidate = candidates[0]
        columns = self._infer_order(first_candidate)
        if len(candidates) > 1:
            doubt = (
                f"{' and '.join(map(str, candidates))} could each be the box; "
                f"choose one, as in {_format_box_options(first_candidate)}"
            )
        elif columns is None and not self._list_readable_rows(first_candidate):
            doubt = f"the values of {first_candidate} are not valid boxes in any order; fix them"
        elif columns is None:
            doubt = self._describe_unknown_order(first_candidate)
        elif not is_mostly_true(self._try_read_box(columns, row) for row in self._get_filled_rows(columns)):
            doubt = (
                f"the values of {columns} are not valid boxes; fix them, or specify the meaning of each column, as in "
                f"{_format_box_options(columns)}"
            )
        elif self._may_be_percent(columns):
            doubt = (
                f"{columns} may be percentages; divide them by 100 or, if they are pixels, add "
                f"{_format_box_options(columns)}"
            )
        elif self._may_have_other_resolution(columns):
            doubt = f"{self._describe_overhang(columns)}, or add {_format_box_options(columns)}"
        else:
            return columns
        label_options = " ".join(
            format_column_option(heading, "label") for candidate in candidates for heading in candidate.headings
        )
        raise UserError(f"{path}: {doubt}. To use no box, add {label_options}")

    def _infer_order(self, columns: BoxColumns) -> BoxColumns | None:
        """Return ``columns`` with the order inferred from the values, or None if that is ambiguous.

        An order is possible if all readable values then form boxes within their videos. It is chosen if it is ``xyxy``
        or ``xywh``, and no other possible order gives different boxes. Columns whose order is known, or whose cells
        name their coordinates, are returned unchanged.
        """
        if columns.order or is_mostly_true(map(_KEY_VALUE_PATTERN.search, self._sample.texts(columns.headings[0]))):
            return columns
        variants = [replace(columns, order=order) for order in _ORDERS]
        rows = self._list_readable_rows(columns)

        # Orders that give the same boxes share a key. The last one written wins, so reversing prefers the first in
        # `_ORDERS`.
        variant_by_boxes = {
            tuple(self._try_read_box(variant, row) for row in rows): variant
            for variant in reversed(variants)
            if all(self._try_read_box(variant, row) and min(variant.read_corners(row) or ()) >= 0 for row in rows)
            and all(self._check_boxes_fit(variant, 1))
        }
        # The rarer orders can only make the choice ambiguous. A box that overhangs the frame must not be mistaken for
        # one of them.
        variants = list(variant_by_boxes.values())
        return variants[0] if rows and len(variants) == 1 and variants[0].order in ("xyxy", "xywh") else None

    def _list_readable_rows(self, columns: BoxColumns) -> list[Row]:
        """Return the previewed rows whose values form a box in some order."""
        variants = [replace(columns, order=order) for order in _ORDERS]
        rows = self._get_filled_rows(columns)
        return [row for row in rows if any(self._try_read_box(variant, row) for variant in variants)]

    def _describe_unknown_order(self, columns: BoxColumns) -> str:
        """Return a message that asks the user to state the order of a single-column box."""
        (heading,) = columns.headings
        return (
            f"the order of the numbers in {heading!r} is ambiguous; add {format_column_option(heading, 'box_xyxy')} "
            f"for left, top, right, bottom, or {format_column_option(heading, 'box_xywh')} for left, top, width, "
            "height"
        )

    def _get_filled_rows(self, columns: BoxColumns) -> list[Row]:
        """Return the previewed rows that have a value in the first of the box's columns."""
        return self._sample.get_filled_rows(columns.headings[0])

    @staticmethod
    def _try_read_box(columns: BoxColumns, row: Row) -> Box | None:
        """Return a row's box, or None if it is missing or invalid."""
        try:
            return columns.read_box(row)
        except BadCell:
            return None

    def _iter_boxes_with_frame_size(self, columns: BoxColumns) -> Iterator[tuple[Row, Box, tuple[float, float] | None]]:
        """Yield ``(row, unclamped corners, frame size)`` for the valid boxes in the first rows.

        The frame size is ``(width, height)`` in the box's unit: ``(1, 1)`` for fractions, and None if it is unknown.
        """
        for row in islice(self._get_filled_rows(columns), _MAX_CHECKED_BOXES):
            if (box := self._try_read_box(columns, row)) and (corners := columns.read_corners(row)):
                yield row, corners, (1, 1) if max(box) <= 1 else self._videos.size(row)

    def _check_boxes_fit(self, columns: BoxColumns, overhang: float) -> list[bool]:
        """Return, for each of the first boxes, whether it ends within ``overhang`` times the frame size, or that is
        unknown.
        """
        return [
            size is None or (box[2] <= overhang * size[0] and box[3] <= overhang * size[1])
            for _, box, size in self._iter_boxes_with_frame_size(columns)
        ]

    def _may_have_other_resolution(self, columns: BoxColumns) -> bool:
        """Return whether any of the first boxes in pixels, or most of those in fractions, extend beyond their frames.

        One box in pixels suffices, because those at the top left also fit if they were drawn on a larger frame.
        """
        are_fitting = self._check_boxes_fit(columns, _MAX_OVERHANG)
        sizes = [size for _, _, size in self._iter_boxes_with_frame_size(columns)]
        return not is_mostly_true(are_fitting) or any(
            not fits and size != (1, 1) for fits, size in zip(are_fitting, sizes, strict=True)
        )

    def _may_be_percent(self, columns: BoxColumns) -> bool:
        """Return whether the first boxes may be percentages: no value exceeds 100, and each side of a frame exceeds 200
        px.
        """
        return all(
            size and min(size) > 200 and max(box) <= 100 for _, box, size in self._iter_boxes_with_frame_size(columns)
        )

    def _describe_overhang(self, columns: BoxColumns) -> str | None:
        """Return a warning about the first checked box that reaches too far beyond its frame, or None if there is none."""
        for (row, _, size), fits in zip(
            self._iter_boxes_with_frame_size(columns), self._check_boxes_fit(columns, _MAX_OVERHANG), strict=True
        ):
            if size and not fits:
                frame_text = "frame" if size == (1, 1) else f"video of {size[0]:.0f}×{size[1]:.0f} px"
                return (
                    f"the box in line {row.line} extends beyond its {frame_text}; if the boxes were drawn at another "
                    "resolution, write them as fractions of the frame"
                )
        return None


def _find_four_column_boxes(headings: Sequence[str]) -> Iterator[BoxColumns]:
    """Yield the sets of four headings that differ only in the name of a coordinate, such as ``face_x0`` to ``face_y1``."""
    heading_by_plain_name = {plain(heading): heading for heading in headings}
    used_headings: set[str] = set()
    for order, spellings in _COORDINATE_NAMES.items():
        for names in spellings:
            for plain_name, heading in heading_by_plain_name.items():
                for name_match in re.finditer(names[0], plain_name):
                    prefix = plain_name[: name_match.start()]
                    suffix = plain_name[name_match.end() :]
                    box_headings = tuple(heading_by_plain_name.get(f"{prefix}{name}{suffix}", "") for name in names)
                    # Use each first heading only once. Beside four sides, a width and a height are either those of the
                    # video or redundant.
                    if (
                        all(box_headings)
                        and heading not in used_headings
                        and _PERSON_QUALIFIER_PATTERN.fullmatch(prefix + suffix)
                    ):
                        used_headings.add(heading)
                        yield BoxColumns(box_headings, order)


def _find_point_columns(headings: Sequence[str]) -> BoxColumns | None:
    """Return two columns that may hold a point, such as ``x`` and ``y`` or ``face_cx`` and ``face_cy``, or None."""
    heading_by_name = {plain(heading).removeprefix("face"): heading for heading in headings}
    for x_name, y_name in (*_CENTRE_NAMES, ("x", "y")):
        if x_name in heading_by_name and y_name in heading_by_name:
            return BoxColumns((heading_by_name[x_name], heading_by_name[y_name]), _POINT_ORDER)
    return None


def _build_explicit_columns(box_meanings: Mapping[str, str]) -> BoxColumns:
    """Return the box columns that a mapping of headings to ``--column`` meanings describes.

    Raises:
        UserError: If the meanings are neither one whole box, nor the four coordinates of one, nor a centre.
    """
    heading_by_part = {meaning.removeprefix("box").lstrip("_"): heading for heading, meaning in box_meanings.items()}
    if len(box_meanings) == 1 and (order := next(iter(heading_by_part))) in ("", *_ORDERS):
        heading_match = _BOX_HEADING_PATTERN.fullmatch(plain(heading_by_part[order]))
        return BoxColumns(
            (heading_by_part[order],),
            order or _ORDER_ALIASES.get(heading_match[1] or heading_match[2] if heading_match else "", ""),
        )
    for order, sides in _SIDES.items():
        if len(box_meanings) == len(sides) and heading_by_part.keys() == set(sides):
            return BoxColumns(tuple(heading_by_part[side] for side in sides), order, allows_point=order == _POINT_ORDER)
    raise UserError(
        f"{' '.join(format_column_option(*option) for option in box_meanings.items())}: these options do not describe "
        "one box; declare one column as box_xyxy or box_xywh, or four as box_left, box_top, and box_right, "
        "box_bottom or box_width, box_height, or two as box_cx and box_cy"
    )


def _format_box_options(columns: BoxColumns) -> str:
    """Return the ``--column`` options that would select these columns as the box. An unknown order is shown as ``xyxy``."""
    if len(columns.headings) == 1:
        return format_column_option(columns.headings[0], f"box_{columns.order or 'xyxy'}")
    sides = zip(columns.headings, _SIDES[columns.order], strict=True)
    return " ".join(format_column_option(heading, f"box_{side}") for heading, side in sides)
