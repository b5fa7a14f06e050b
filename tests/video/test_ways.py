"""One clip, saved in the ways that phones, cameras, editors and platforms save video: it is read as the same clip."""

import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from fractions import Fraction
from pathlib import Path
from typing import Any

import av
import cv2
import numpy as np
import pytest
from av.video.reformatter import ColorPrimaries, ColorRange, Colorspace, ColorTrc

from faceloom.landmarks.extract import faces_of
from faceloom.landmarks.landmarker import Landmarker
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from faceloom.video.sample_video import read_sound
from tests import fetched
from tests.h264_fields import in_field_pictures
from tests.video.signals import CLICK_S, COUNT, RATE, as_hlg, as_pq, top_first
from tests.videos import clicks, first_click_s, orient, write

CELL = 16
COLOURS = np.array(
    [(200, 40, 40), (40, 160, 40), (40, 40, 200), (235, 235, 235), (128, 128, 128), (20, 20, 20)], np.uint8
)
BITS = 6
LANDMARKS_OFF = 0.01  # mean distance, as a share of the height of the face


@pytest.fixture(scope="module")
def clip() -> np.ndarray:
    """A man who talks, 192×160 px. Below him are six colours and, in black and white, the number of the frame."""
    man = [cv2.resize(frame, (192, 144)) for frame in fetched.frames("demo/carphone_pristine.mp4")[:COUNT]]
    band = np.zeros((COUNT, CELL, 192, 3), np.uint8)
    for number in range(COUNT):
        bits = [(235,) * 3 if gray_code(number) >> bit & 1 else (20,) * 3 for bit in range(BITS)]
        band[number] = np.concatenate([COLOURS, bits]).astype(np.uint8).repeat(CELL, axis=0)
    return np.concatenate([man, band], axis=1)


def cells(frame: np.ndarray) -> np.ndarray:
    """The colours of the band below the man ``[12, 3]``."""
    return np.median(frame[-CELL + 4 : -4].reshape(-1, 12, CELL, 3)[:, :, 4:-4], axis=(0, 2))


def gray_code(number: int) -> int:
    """Numbers whose lowest bit changes with every second frame, so that interlaced ones do not look like a still pattern."""
    return number ^ number >> 1


def number_of(frame: np.ndarray) -> int:
    """The frame's number, read back."""
    code = sum(1 << bit for bit, cell in enumerate(cells(frame)[len(COLOURS) :]) if cell.mean() > 128)
    return [gray_code(number) for number in range(1 << BITS)].index(code)


Edit = Callable[[Path], Path]


@dataclass(frozen=True)
class Way:
    """How a file is written, and how near what is read comes to the clip."""

    name: str
    file: str
    how: dict[str, Any] = field(default_factory=dict)
    """Arguments of ``tests.videos.write``."""
    stored: Callable[[np.ndarray], Sequence[np.ndarray]] = list
    """From the clip to the frames in the file."""
    edit: Edit = lambda path: path
    """What is done to the finished file."""
    numbers: Sequence[int] = range(COUNT)
    """The frames of the clip that are shown."""
    times_s: Sequence[float] | None = None
    """When they are shown, if not at 25 per second."""
    colours: float = 6
    """How far a colour may be off, in levels of 255."""
    click_s: float | None = CLICK_S
    sound_off_s: float = 0.01
    hdr: str | None = None


def tagged(space: Colorspace, range_: ColorRange, pixels: str = "yuv420p") -> dict[str, Any]:
    """Arguments that write with this matrix and range, and say so."""

    def picture(array: np.ndarray) -> av.VideoFrame:
        frame = av.VideoFrame.from_ndarray(array, format="rgb24")
        return frame.reformat(format=pixels, dst_colorspace=space, dst_color_range=range_)

    code = {Colorspace.ITU709: 1, Colorspace.ITU601: 6}[space]
    tags = {"colorspace": code, "color_primaries": code, "color_trc": code, "color_range": range_.value}
    return {"picture": picture, "tags": tags, "pixel_format": pixels}


# Linear BT.709 to BT.2020, as BT.2087 prints it.
TO_2020 = np.array([[0.6274, 0.3293, 0.0433], [0.0691, 0.9195, 0.0114], [0.0164, 0.0880, 0.8956]])


def as_wide_sdr(nits: np.ndarray) -> np.ndarray:
    """BT.2020 without HDR."""
    return np.asarray((nits / 203) ** (1 / 2.4))


def in_2020(curve: Callable[[np.ndarray], np.ndarray], code: ColorTrc) -> dict[str, Any]:
    """Arguments that write ten bits in BT.2020 with this transfer curve. White is at 203 cd/m², as BT.2408 has it."""

    def picture(array: np.ndarray) -> av.VideoFrame:
        signal = curve(203 * (array / 255) ** 2.4 @ TO_2020.T).clip(0, 1)
        luma = signal @ [0.2627, 0.6780, 0.0593]
        chroma = (signal[..., 2] - luma) / 1.8814, (signal[..., 0] - luma) / 1.4746
        planes = np.stack([16 + 219 * luma, *(128 + 224 * part for part in chroma)], axis=-1) * 256
        frame = av.VideoFrame.from_ndarray(planes.round().astype(np.uint16), format="yuv444p16le")
        return frame.reformat(format="yuv420p10le")

    tags = {"colorspace": 9, "color_primaries": ColorPrimaries.BT2020.value, "color_trc": code.value, "color_range": 1}
    hevc = {"crf": "8", "preset": "ultrafast"}
    return {"codec": "libx265", "pixel_format": "yuv420p10le", "options": hevc, "picture": picture, "tags": tags}


def oriented(name: str, *matrix: int) -> "Way":
    """A file whose display matrix turns its frames into the clip."""
    a, b, c, d = matrix

    def stored(clip: np.ndarray) -> Sequence[np.ndarray]:
        shown_height, shown_width = clip.shape[1:3]
        height, width = (shown_height, shown_width) if a else (shown_width, shown_height)
        y, x = np.mgrid[:height, :width]  # each pixel comes from where it will be shown
        shown_x = a * x + c * y + (shown_width - 1 if a + c < 0 else 0)
        shown_y = b * x + d * y + (shown_height - 1 if b + d < 0 else 0)
        return list(clip[:, shown_y, shown_x])

    return Way(name, "x.mov", stored=stored, edit=lambda path: orient(path, (a, b, c, d)))


def interlaced(bottom_first: bool = False) -> Callable[[np.ndarray], Sequence[np.ndarray]]:
    """Two moments in each frame, every other line each."""

    def stored(clip: np.ndarray) -> Sequence[np.ndarray]:
        frames = clip[::2].copy()
        first = int(bottom_first)
        frames[:, 1 - first :: 2] = clip[1::2, 1 - first :: 2]
        return list(frames)

    return stored


def resized(width: int, height: int) -> Callable[[np.ndarray], Sequence[np.ndarray]]:
    """The clip in the one size that a format has."""
    return lambda clip: [cv2.resize(frame, (width, height), interpolation=cv2.INTER_CUBIC) for frame in clip]


def with_alpha(clip: np.ndarray) -> Sequence[np.ndarray]:
    return [np.dstack([frame, np.full(frame.shape[:2], 255, np.uint8)]) for frame in clip]


def undecodable_sound_first(path: Path) -> Path:
    """Put a second track before the sound, of a codec that nobody knows, as the spatial sound of phones."""
    with av.open(str(path)) as source, av.open(str(path.with_name("two.mov")), "w") as copy:
        pictures, sound = source.streams.video[0], source.streams.audio[0]
        tracks = {pictures: [copy.add_stream_from_template(pictures)]}
        tracks[sound] = [
            copy.add_stream_from_template(sound),
            copy.add_stream("pcm_s16be", rate=48_000, layout="stereo"),
        ]
        blank = av.AudioFrame.from_ndarray(np.zeros((1, 96_000 * 2), np.int16), format="s16", layout="stereo")
        blank.sample_rate, blank.pts = 48_000, 0
        copy.mux(tracks[sound][1].encode(blank))
        for packet in source.demux(pictures, sound):
            if packet.size:
                packet.stream = tracks[packet.stream][0]
                copy.mux(packet)
    path.write_bytes(path.with_name("two.mov").read_bytes().replace(b"twos", b"apac"))
    return path


def trimmed(start: int, stop: int) -> Edit:
    """Show only these frames, by an edit list, as phones do when a video is trimmed there. The sound is trimmed, too."""

    def edit(path: Path) -> Path:
        data = bytearray(path.read_bytes())
        movie_scale = struct.unpack_from(">I", data, data.index(b"mvhd") + 16)[0]
        scale_at, list_at = data.index(b"mdhd"), data.index(b"elst")
        while list_at > 0:
            scale = struct.unpack_from(">I", data, scale_at + 16)[0]
            _, begin = struct.unpack_from(">Ii", data, list_at + 12)
            span = ((stop - start) * movie_scale // RATE, begin + start * scale // RATE)
            struct.pack_into(">Ii", data, list_at + 12, *span)
            scale_at, list_at = data.find(b"mdhd", scale_at + 4), data.find(b"elst", list_at + 4)
        path.write_bytes(data)
        return path

    return edit


def begun_late(path: Path) -> Path:
    """Leave out the first five pictures, of which the next ones are made, as a recorder that is switched on at any time."""
    late = path.with_name(f"late{path.suffix}")
    with av.open(str(path)) as source, av.open(str(late), "w") as copy:
        tracks = {stream: copy.add_stream_from_template(stream) for stream in source.streams}
        passed = 0
        for packet in source.demux():
            passed += packet.stream.type == "video"
            if packet.size and (packet.stream.type == "audio" or passed > 5):
                packet.stream = tracks[packet.stream]
                copy.mux(packet)
    return late


def twice(path: Path) -> Path:
    """The same recording two times, joined byte by byte."""
    path.write_bytes(path.read_bytes() * 2)
    return path


JITTERED_MS = np.cumsum([0, *np.random.default_rng(2).integers(25, 60, COUNT - 1)]).tolist()
PAUSED_MS = [40 * i + (700 if i >= 20 else 0) for i in range(COUNT)]
MPEG2 = {"codec": "mpeg2video", "options": {"qmax": "3", "b": "20M"}}
MPEG2_FIELDS = {"codec": "mpeg2video", "options": {"qmax": "3", "b": "20M", "flags": "+ildct+ilme"}}
TOP_FIRST = {"picture": top_first}
FIELDS = {"stored": interlaced(), "numbers": range(0, COUNT, 2)}
DROPPED = [i + (i >= 10) + 2 * (i >= 20) for i in range(COUNT)]
HEVC = {"codec": "libx265", "options": {"crf": "8", "preset": "ultrafast"}}
MS = Fraction(1, 1000)


def with_amr_click(path: Path) -> Path:
    """Add the click as AMR-NB. PyAV cannot encode that any more, so the track is a file that PyAV 18 has written."""
    joined = path.with_stem("joined")
    with (
        av.open(str(path)) as video,
        av.open(str(Path(__file__).with_name("amr_click.3gp"))) as audio,
        av.open(str(joined), "w") as output,
    ):
        streams = [output.add_stream_from_template(source.streams[0], opaque=True) for source in (video, audio)]
        for source, stream in zip((video, audio), streams, strict=True):
            for packet in source.demux():
                if packet.dts is not None:
                    packet.stream = stream
                    output.mux(packet)
    return joined


WAYS = [
    # Phones
    Way("iPhone, H.264", "x.mov", tagged(Colorspace.ITU709, ColorRange.MPEG)),
    Way("iPhone, HEVC", "x.mov", HEVC),
    Way("iPhone, HDR", "x.mov", in_2020(as_hlg, ColorTrc.ARIB_STD_B67), hdr="hlg", colours=14),
    Way("Samsung, HDR10", "x.mp4", in_2020(as_pq, ColorTrc.SMPTE2084), hdr="pq", colours=14),
    Way("iPhone, spatial sound", "x.mov", edit=undecodable_sound_first),
    oriented("front camera, mirrored", -1, 0, 0, 1),
    oriented("upright", 0, 1, -1, 0),
    oriented("upside down", -1, 0, 0, -1),
    oriented("upright, the other way", 0, -1, 1, 0),
    oriented("flipped", 1, 0, 0, -1),
    oriented("upright, mirrored", 0, 1, 1, 0),
    oriented("upright the other way, mirrored", 0, -1, -1, 0),
    Way(
        "Android, uneven frame times",
        "x.mp4",
        {"times": JITTERED_MS, "time_base": MS},
        times_s=np.array(JITTERED_MS) / 1000,
    ),
    Way("Android, full range", "x.mp4", tagged(Colorspace.ITU601, ColorRange.JPEG, "yuvj420p")),
    Way("slow motion", "x.mov", {"rate": 120}, times_s=np.arange(COUNT) / 120),
    Way("old phone", "x.3gp", {"silent": True}, edit=with_amr_click),
    Way("trimmed on the phone", "x.mov", edit=trimmed(5, 30), numbers=range(5, 30), click_s=CLICK_S - 5 / RATE),
    Way("trimmed by more than a second", "x.mov", edit=trimmed(27, 40), numbers=range(27, 40), click_s=None),
    # Cameras
    Way("AVCHD", "x.mts", {"options": {"x264-params": "tff=1"}, "sound_codec": "ac3"} | TOP_FIRST, **FIELDS),
    Way(
        "AVCHD in field pictures",
        "x.mts",
        {"options": {"crf": "1"}, "sound_codec": "ac3"},
        edit=lambda path: in_field_pictures(path, RATE),
        **FIELDS,
    ),
    Way(
        "DV",
        "x.avi",
        {"codec": "dvvideo", "sound_codec": "pcm_s16le"},
        lambda clip: interlaced(bottom_first=True)(np.stack(resized(720, 576)(clip))),
        numbers=range(0, COUNT, 2),
        colours=12,
    ),
    Way("DVD", "x.vob", MPEG2_FIELDS | TOP_FIRST | {"sound_codec": "ac3"}, **FIELDS),
    Way("XDCAM", "x.mxf", MPEG2 | {"pixel_format": "yuv422p", "sound_codec": "pcm_s16le"}),
    Way(
        "photo camera",
        "x.avi",
        {"codec": "mjpeg", "pixel_format": "yuvj422p", "options": {"qmax": "2"}, "sound_codec": "pcm_s16le"},
    ),
    Way(
        "webcam that drops frames",
        "x.avi",
        {
            "codec": "mjpeg",
            "pixel_format": "yuvj422p",
            "options": {"qmax": "2"},
            "times": DROPPED,
            "sound_codec": "pcm_s16le",
        },
        times_s=np.array(DROPPED) / RATE,
    ),
    Way("action camera", "x.mp4", {"rate": Fraction(60000, 1001)}, times_s=np.arange(COUNT) * 1001 / 60000),
    Way(
        "cinema camera",
        "x.mov",
        {"rate": Fraction(24000, 1001), "sound_codec": "pcm_s24le"},
        times_s=np.arange(COUNT) * 1001 / 24000,
    ),
    Way("Motion JPEG", "x.mov", {"codec": "mjpeg", "pixel_format": "yuvj420p", "options": {"qmax": "2"}}),
    # Editors
    Way("ProRes", "x.mov", {"codec": "prores_ks", "pixel_format": "yuv422p10le", "sound_codec": "pcm_s16le"}),
    Way("ProRes 4444", "x.mov", {"codec": "prores_ks", "pixel_format": "yuva444p10le"}, with_alpha),
    Way(
        "DNxHR",
        "x.mov",
        {"codec": "dnxhd", "options": {"profile": "dnxhr_hq"}} | tagged(Colorspace.ITU709, ColorRange.MPEG, "yuv422p"),
        resized(384, 320),
    ),
    Way("CineForm", "x.mov", {"codec": "cfhd", "pixel_format": "yuv422p10le"}),
    Way("Animation", "x.mov", {"codec": "qtrle", "pixel_format": "argb"}, with_alpha),
    Way("uncompressed", "x.mov", {"codec": "v210", "pixel_format": "yuv422p10le"}),
    Way("FFV1", "x.mkv", {"codec": "ffv1", "pixel_format": "bgr0", "sound_codec": "flac"}),
    Way("HuffYUV", "x.avi", {"codec": "huffyuv", "pixel_format": "yuv422p", "sound_codec": "pcm_s16le"}),
    Way(
        "H.264, RGB",
        "x.mkv",
        {"codec": "libx264rgb", "pixel_format": "rgb24", "options": {"crf": "8", "preset": "ultrafast"}},
    ),
    Way("H.264, 4:4:4", "x.mp4", {"pixel_format": "yuv444p"}),
    Way("H.264, 4:2:2 in ten bits", "x.mp4", {"pixel_format": "yuv422p10le"}),
    Way("wide colours without HDR", "x.mp4", in_2020(as_wide_sdr, ColorTrc.BT2020_10)),
    Way("anamorphic", "x.mp4", {"sample_aspect": Fraction(2)}, resized(96, 160)),
    Way("surround sound", "x.mp4", {"channels": 6, "sound_codec": "eac3"}),
    Way("Apple Lossless", "x.mov", {"sound_codec": "alac", "sound_rate": 44_100}),
    Way("open groups of pictures", "x.mp4", {"options": {"x264-params": "open-gop=1:bframes=3"}}),
    # Platforms
    Way(
        "VP9",
        "x.webm",
        {
            "codec": "libvpx-vp9",
            "sound_codec": "libopus",
            "options": {"crf": "10", "b": "0", "cpu-used": "8", "deadline": "realtime"},
        },
    ),
    Way(
        "VP8",
        "x.webm",
        {
            "codec": "libvpx",
            "sound_codec": "libopus",
            "options": {"crf": "4", "b": "4M", "cpu-used": "8", "deadline": "realtime"},
        },
    ),
    Way("AV1", "x.mp4", {"codec": "libsvtav1", "options": {"crf": "5", "preset": "8"}}),
    Way("fragmented", "x.mp4", {"container_options": {"movflags": "frag_keyframe+empty_moov+default_base_moof"}}),
    Way("plays while it loads", "x.mp4", {"container_options": {"movflags": "faststart"}}),
    Way("Flash", "x.flv", {"sound_codec": "libmp3lame", "sound_rate": 44_100}),
    Way("Windows Media", "x.wmv", {"codec": "wmv2", "options": {"qmax": "2"}, "sound_codec": "libmp3lame"}),
    Way(
        "DivX",
        "x.avi",
        {"codec": "mpeg4", "options": {"qmax": "2", "bf": "2"}, "sound_codec": "libmp3lame"},
        sound_off_s=0.03,
    ),
    Way(
        "broadcast",
        "x.ts",
        MPEG2
        | {
            "times": range(90_000, 90_000 + COUNT),
            "time_base": Fraction(1, RATE),
            "sound_codec": "mp2",
            "sound_start": 3600 * 48_000,
        },
    ),
    Way("broadcast from the middle", "x.ts", edit=begun_late, numbers=range(12, COUNT), click_s=CLICK_S - 12 / RATE),
    Way("joined broadcasts", "x.ts", {"sound_codec": "mp2"}, edit=twice, numbers=[*range(COUNT)] * 2),
    Way("joined DVD", "x.vob", MPEG2 | {"sound_codec": "ac3"}, edit=twice, numbers=[*range(COUNT)] * 2),
    Way("screen that stands still", "x.mkv", {"times": PAUSED_MS, "time_base": MS}, times_s=np.array(PAUSED_MS) / 1000),
    Way("GIF", "x.gif", {"codec": "gif", "pixel_format": "rgb8", "silent": True}, click_s=None, colours=40),
]


@pytest.fixture(scope="module")
def landmarker(task_file: Path) -> Landmarker:
    return Landmarker(task_file)


@pytest.mark.parametrize("way", WAYS, ids=lambda way: way.name)
def test_a_clip_is_the_same_however_it_was_saved(
    tmp_path: Path, clip: np.ndarray, landmarker: Landmarker, way: Way
) -> None:
    how = dict(way.how)
    sound = clicks(COUNT / RATE, [CLICK_S], how.get("sound_rate", 48_000)).repeat(how.pop("channels", 1), axis=0)
    how |= {"sound": None if how.pop("silent", False) else sound}
    path = way.edit(write(tmp_path / way.file, way.stored(clip), **how))

    probed = probe(str(path))
    assert probed.hdr == way.hdr
    times_s = np.arange(len(way.numbers)) / RATE if way.times_s is None else way.times_s
    np.testing.assert_allclose(probed.pts_s - probed.pts_s[0], times_s, atol=1.1e-3)

    read = list(FrameReader(probed).frames(range(len(times_s))))
    for pixels, same in zip(FrameReader(probed).frames(range(1, len(times_s), 3)), read[1::3], strict=True):
        np.testing.assert_array_equal(pixels, same)
    size = clip.shape[2], clip.shape[1]
    read = [
        cv2.resize(frame, size, interpolation=cv2.INTER_AREA) if frame.shape != clip.shape[1:] else frame
        for frame in read
    ]
    assert [number_of(frame) for frame in read] == list(way.numbers)
    original = clip[way.numbers[1]]
    assert np.abs(cells(read[1]) - cells(original)).max() <= way.colours
    assert np.abs(read[1].astype(float) - original).mean() <= way.colours

    expected, found = (faces_of(frame, landmarker)[0].points[:, :2] for frame in (original, read[1]))
    assert np.abs(found - expected).mean() < LANDMARKS_OFF * np.ptp(expected[:, 1])

    heard = read_sound(str(path), float(probed.pts_s[0]), COUNT / RATE)
    if way.click_s is None:
        assert heard is None or not np.abs(heard).max() > 0.05
    else:
        assert heard is not None
        assert first_click_s(heard) == pytest.approx(way.click_s, abs=way.sound_off_s)
