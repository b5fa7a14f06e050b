"""Run commands in this process, and search their files for traces of what was taken down."""

import base64
import io
import re
import tarfile
import zlib
from contextlib import suppress
from pathlib import Path

import av
import cv2
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest

from faceloom.runtime.cluster import connect
from faceloom.runtime.nodes.shutdown import disconnect
from tests.e2e.command import shared_cluster


def sets(*settings):
    return [word for setting in settings for word in ("--set", setting)]


def traces(folder, words):
    """The files that have one of ``words`` in their name or content."""
    found = set()
    for path in filter(Path.is_file, folder.rglob("*")):
        text = path.name + path.read_bytes().decode("latin-1")
        if path.suffix == ".parquet":
            text += str(pq.read_table(path).to_pylist())
        if any(word in text for word in words):
            found.add(str(path.relative_to(folder)))
    return found


@pytest.fixture
def command(run):
    """Runs a command in this process, which saves the imports of some twenty others."""

    def command(*arguments):
        code, told, error = run(*arguments)
        assert code == ("the takedown is incomplete" in told), told + error

    connect(shared_cluster()["RAY_ADDRESS"])
    yield command
    disconnect()


def contents(path):
    """The bytes of a file, and of all that is packed in it."""
    yield (data := path.read_bytes())
    if path.suffix == ".tar":
        with tarfile.open(path) as tar:
            yield from (tar.extractfile(member).read() for member in tar)
    elif path.suffix == ".parquet":
        for column in pq.read_table(path).columns:
            values = pc.list_flatten(column) if pa.types.is_list(column.type) else column
            yield from (buffer.to_pybytes() for buffer in values.combine_chunks().buffers() if buffer)
    elif path.suffix == ".html":
        for text in re.findall(rb'"([A-Za-z0-9+/]{40,}={0,2})"', data):
            with suppress(ValueError, zlib.error):
                yield (packed := base64.b64decode(text))
                yield zlib.decompress(packed)


def holders(folder, has):
    """The files in which ``has`` finds something."""
    files = filter(Path.is_file, folder.rglob("*"))
    return {path.relative_to(folder).as_posix() for path in files if any(map(has, contents(path)))}


def shows_her(data):
    """Whether ``data`` is an image or a video with a patch in the colour of skin."""
    if data[4:8] == b"ftyp":
        with av.open(io.BytesIO(data)) as video:
            frames = [frame.to_ndarray(format="bgr24") for frame in video.decode(video=0)]
    elif data.startswith((b"\xff\xd8\xff", b"\x89PNG")):
        frames = [cv2.imdecode(np.frombuffer(data, np.uint8), cv2.IMREAD_COLOR)]
    else:
        return False
    for frame in frames[::6]:
        blue, green, red = np.moveaxis(frame.astype(int), 2, 0)
        skin = (red > green + 12) & (red < green + 70) & (green > blue - 4) & (green < blue + 30)
        if cv2.erode(skin.astype(np.uint8), np.ones((7, 7))).any():  # drawn landmarks are thinner
            return True
    return False
