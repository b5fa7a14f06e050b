"""Gives the trainer's configurations in this folder the folder's present path. Run it after copying or moving the folder:

    python relocate.py [OLD_FOLDER]

Only paths into the earlier places of the folder change. faceloom-places.json lists them, and OLD_FOLDER adds one.
"""

# Faceloom copies this file into exports, so it must run on Python 3.6 with the standard library alone.

import argparse
import json
import os
import re
import shutil
import sys
import zlib
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

SCRIPT, PLACES = "relocate.py", "faceloom-places.json"
LISTS = "musubi_[0-9]*x[0-9]*.jsonl"
_TEXT_LISTS = "train.txt", "validation.txt"
BRACKETS = "musubi-tuner does not find its cache in a path with [ and ]; rename the folder, and run its relocate.py"
_STRING = r'"(?:[^"\\\n]|\\.)*"'
_VALUE = _STRING + r"""|'(?:[^'\n]|'')*'|(?<=: )[^\s"'\[{#][^\r\n"{}]*?(?=[ \t]+#|[ \t\r]*$)"""
_IN_LIST = re.compile(rf'("(?:video_|audio_|control_)?path"\s*:\s*)({_STRING})')
_OWN = re.compile(
    r"/(videos|clips|images|voice|reference|control|cache|\.precomputed(_stills)?|dataset\.toml|musubi_\w+\.jsonl"
    r"|(train|validation)\.txt)(/|$)"
)
_UTF8 = "utf-8", "surrogateescape"
_OMEGACONF_KEY = "train_fileslist"
"""Marks a configuration of LatentSync, which is read by OmegaConf."""
_DATA_KEYS = (
    "(?:video|image|control|cache)_directory|video_jsonl_file|(?:folder_)?path|dataset|preprocessed_data_root"
    "|train_fileslist"
)


def quote(path: "str | Path") -> str:
    """A string of TOML and of YAML. ``$`` is escaped because ai-toolkit expands variables before it parses."""
    escapes = {"\\": "\\\\", '"': '\\"', "$": "\\u0024"}

    def escape(letter: str) -> str:
        # On Windows, some trainers read their configuration in the local code page.
        if letter.isprintable() and (ord(letter) < 128 or os.name != "nt"):
            return escapes.get(letter, letter)
        return f"\\u{ord(letter):04x}" if ord(letter) <= 0xFFFF else f"\\U{ord(letter):08x}"

    return '"' + "".join(map(escape, str(path))) + '"'


def escape_interpolations(text: str) -> str:
    """Escape each ``${``, which OmegaConf would evaluate, and the backslashes before it."""
    return re.sub(r"(\\*)\$\{", r"\1\1\\${", text)


def _unescape_interpolations(text: str) -> str:
    """Undo :func:`escape_interpolations`."""
    return re.sub(r"(\\*)\1\\\$\{", r"\1${", text)


def _unquote(value: str) -> str:
    if value.startswith("'"):
        return value[1:-1].replace("''", "'")
    if value.startswith('"') and not re.search(r"\\[^\\\"uUxbfnrt]", value.replace("\\\\", "")):
        with suppress(ValueError):
            return value[1:-1].encode("latin-1", "backslashreplace").decode("unicode_escape")
    return value


def sign(body: bytes, comment: str = "# {}") -> bytes:
    """``body`` below a line with its checksum, by which Faceloom tells whether somebody has edited the file."""
    line = f"Written by Faceloom ({zlib.crc32(body):08x}). Once you edit this file, it is left alone."
    return comment.format(line).encode() + b"\n" + body


def find_configurations(folder: Path) -> "list[Path]":
    """The TOML and YAML files, also the user's own. Hidden ones are left by macOS and by editors."""
    return sorted(path for path in folder.glob("[!.]*") if path.suffix in (".toml", ".yaml", ".yml") and path.is_file())


def find_path_lists(folder: Path) -> "list[Path]":
    """The lists of clips that hold absolute paths."""
    return sorted(folder.glob(LISTS)) + [folder / name for name in _TEXT_LISTS if (folder / name).is_file()]


def _find_encoding(file: Path) -> "tuple[str, str]":
    """The codec and the error handler that keep every byte. Windows PowerShell writes UTF-16."""
    with file.open("rb") as stream:
        wide = {b"\xff\xfe": "utf-16-le", b"\xfe\xff": "utf-16-be"}.get(stream.read(2))
    return (wide, "surrogatepass") if wide and file.stat().st_size % 2 == 0 else _UTF8


def find_data_paths(configuration: Path) -> "list[str]":
    """The paths of data and caches that it names."""
    text = configuration.read_text(*_find_encoding(configuration)).lstrip("\ufeff")
    paths = [_unquote(each) for each in re.findall(rf"(?m)^[ \t-]*(?:{_DATA_KEYS}) *[=:] *({_VALUE})", text)]
    return [_unescape_interpolations(path) for path in paths] if _OMEGACONF_KEY in text else paths


def read_places(folder: Path) -> "list[str]":
    """The paths that the folder has had; none if their file is missing or damaged."""
    try:
        return [place for place in json.loads((folder / PLACES).read_bytes())["places"] if isinstance(place, str)]
    except (FileNotFoundError, ValueError, KeyError, TypeError):
        return []


def encode_places(places: "Sequence[str]") -> bytes:
    """The content of that file."""
    return json.dumps({"places": places}).encode() + b"\n"


class Move:
    """The move of a folder from any of ``places`` to the absolute path ``folder``."""

    def __init__(self, folder: Path, places: "Iterable[str]") -> None:
        self.folder, self.here = folder, folder.as_posix().rstrip("/")
        self.places = sorted({*places, self.here} - {""})

    @property
    def has_moved(self) -> bool:
        """Whether the folder has had another place."""
        return any(place != self.here for place in self.places)

    def follow(self, path: str) -> str:
        """Where ``path`` is now."""
        plain = path.replace("\\", "/") if re.match(r"[A-Za-z]:|\\\\", path) else path
        rests = [plain[len(place) :] for place in self.places if plain.startswith(place + "/")]
        if len(rests) > 1:  # one place lies within another
            rests.sort(key=lambda rest: (not os.access(self.here + rest, os.F_OK), len(rest)))
        if not rests:
            return path
        new = self.here + rests[0]
        # Such as weights that lay in the same folder.
        stayed = not _OWN.match(rests[0]) and os.access(path, os.F_OK) and not os.access(new, os.F_OK)
        return path if stayed else new

    def follow_row(self, line: str) -> str:
        """A line of musubi-tuner's list with the new paths. Raises ``ValueError`` if a path is no string of JSON."""

        def replace(found: "re.Match[str]") -> str:
            old = json.loads(found[2])
            new = self.follow(old)
            return found[0] if new == old else found[1] + json.dumps(new)

        return _IN_LIST.sub(replace, line)

    def _follow_path_line(self, line: str) -> str:
        """A line of LatentSync's list with the new path."""
        path = line.rstrip("\r\n")
        return self.follow(path) + line[len(path) :]

    def _follow_interpolated(self, value: str) -> str:
        """Return where a path for OmegaConf is now. Only the folder is escaped, because the rest may be the user's own."""
        path = value
        for place in self.places:
            prefix = escape_interpolations(place + "/")
            if value.startswith(prefix):
                path = place + "/" + value[len(prefix) :]
        new = self.follow(path)
        return escape_interpolations(self.here) + new[len(self.here) :] if new.startswith(self.here + "/") else value

    def _rewrite(self, file: Path) -> "Iterator[tuple[bytes, bytes]]":
        """Each piece of the file as it is, and with the new paths. A list may not fit into memory."""

        def replace(found: "re.Match[str]") -> str:
            old = _unquote(found[0])
            new = self._follow_interpolated(old) if _OMEGACONF_KEY in found.string else self.follow(old)
            return found[0] if new == old else quote(new)

        encoding, errors = _find_encoding(file)
        with file.open(encoding=encoding, errors=errors, newline="") as stream:
            follow_line = {".jsonl": self.follow_row, ".txt": self._follow_path_line}.get(file.suffix)
            for text in stream if follow_line else [stream.read()]:
                moved = follow_line(text) if follow_line else re.sub("(?m)" + _VALUE, replace, text)
                old, new = text.encode(encoding, errors), moved.encode(encoding, errors)
                yield old, sign(new.partition(b"\n")[2]) if old == sign(old.partition(b"\n")[2]) else new

    def changes(self, file: Path) -> bool:
        """Whether a configuration or list names an earlier place. Raises ``OSError`` and ``ValueError``."""
        return any(old != new for old, new in self._rewrite(file))

    def apply(self, file: Path) -> None:
        """Write the new paths into the file, and leave every other byte. Raises ``OSError`` and ``ValueError``."""
        if self.changes(file):
            _write(file, (new for _, new in self._rewrite(file)))


def _write(file: Path, pieces: "Iterable[bytes]") -> None:
    """Whole or not at all."""
    temporary = file.with_name(f".{file.name}.{os.getpid()}.faceloom-tmp")
    try:
        with temporary.open("wb") as stream:
            stream.writelines(pieces)
        with suppress(OSError):  # mounted buckets have no modes
            shutil.copymode(file, temporary)
        temporary.replace(file)
    finally:
        with suppress(OSError):
            temporary.unlink()


def _say(text: str) -> None:
    encoding = sys.stdout.encoding or "ascii"
    sys.stdout.write(text.encode(encoding, "backslashreplace").decode(encoding) + "\n")


def main() -> None:
    """Relocate the folder that this file lies in."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old", nargs="*", metavar="OLD_FOLDER")
    given = [Path(each).as_posix() for each in parser.parse_args().old]
    folder = Path(__file__).resolve().parent
    if re.search("[\ud800-\udfff]", str(folder)):
        sys.exit("this folder's path is not valid text; set LC_ALL=C.UTF-8, or rename the folder")
    file = folder / PLACES
    try:
        move, configurations = Move(folder, read_places(folder) + given), find_configurations(folder)
        if move.places != read_places(folder):  # first, so that an interrupted run can be repeated anywhere
            _write(file, [encode_places(move.places)])
        for file in find_path_lists(folder) + configurations:
            move.apply(file)
    except (OSError, ValueError) as error:
        sys.exit(f"cannot change {file}: {error}; fix that, and run this again")
    for file in configurations:
        paths = find_data_paths(file)
        if paths and _find_encoding(file) != _UTF8:
            _say(f"note: {file.name} is in UTF-16; save it as UTF-8 for the trainer")
        outside = [path for path in paths if not path.startswith(move.here + "/")]
        if paths and outside == paths and file.stem in ("dataset", "train", "train_high", "train_stills"):
            sys.exit(f"{file.name} names {paths[0]}, but nothing in this folder; run: python {SCRIPT} OLD_FOLDER")
        for path in outside:
            _say(f"note: {file.name} also names {path}, which was left as it is")
        if re.search(r"\[[^/]+\]", move.here) and b"cache_directory" in file.read_bytes():
            sys.exit(BRACKETS)
    _say(f"the configurations have the paths of {folder}")


if __name__ == "__main__":
    main()
