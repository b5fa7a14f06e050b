"""Recognise videos, animated images and failed downloads from a file's name or its first bytes."""

import re

# fmt: off
VIDEO_SUFFIXES = frozenset({
    ".264", ".265", ".266", ".360", ".3g2", ".3gp", ".3gp2", ".3gpp", ".asf", ".avc", ".avi", ".dif", ".divx", ".dv",
    ".dvr-ms", ".f4v", ".flv", ".gxf", ".h264", ".h265", ".h266", ".h26l", ".hevc", ".insv", ".ismv", ".ivf", ".m1v",
    ".m2p", ".m2t", ".m2ts", ".m2v", ".m4v", ".mj2", ".mjpeg", ".mjpg", ".mk3d", ".mkv", ".mod", ".mov", ".mp4", ".mp4v",
    ".mpe", ".mpeg", ".mpg", ".mqv", ".mts", ".mxf", ".nut", ".obu", ".ogm", ".ogv", ".qt", ".rm", ".rmvb", ".tod", ".tp",
    ".trp", ".ts", ".vob", ".vro", ".vvc", ".webm", ".wmv", ".wtv", ".y4m",
})
"""The suffixes that cameras, recorders and FFmpeg use for the formats that ``faceloom/video/containers.py`` opens."""
# fmt: on

HEAD_BYTES = 1024
"""How many bytes to read from the start of a file to recognise its type."""
VIDEO_HEADER_PATTERN = re.compile(
    rb"\0...ftyp(?!M4[ABP] |hei[cxms]|m[is]f1|avi[fs]|crx )|\0...(?:moov|wide|free|skip)|....mdat"  # MP4 and QuickTime
    rb"|\x1a\x45\xdf\xa3|RIFF....AVI |FLV\x01|\0\0\x01[\xba\xb3]|OggS.{24,400}\x80theora"
    rb"|\x30\x26\xb2\x75\x8e\x66|\x06\x0e\x2b\x34\x02\x05|YUV4MPEG2 |DKIF\0"  # ASF, MXF, Y4M and IVF
    rb"|(?=.*\0)(?:(?:G.{187}){5}|(?:....G.{187}){5})",  # transport streams
    re.DOTALL,
)
"""Matches the first bytes of common video containers."""
_ANIMATION_HEADER_PATTERN = re.compile(
    rb"RIFF....WEBPVP8X....(.)|\x89PNG(?:(?!IDAT).)*\0\x08acTL|\0...ftypavis|GIF89a.*NETSCAPE2", re.DOTALL
)
"""Matches the start of an animated PNG, AVIF or GIF, or of an extended WebP. Group 1 is the WebP's byte of flags."""
ANIMATED_IMAGE_MESSAGE = "is an animated image, which is not supported; convert it to MP4"
"""The error for an animated image. It continues a sentence that begins with the file's path."""
LFS_POINTER_MESSAGE = "is only a Git LFS pointer, so get the file with: git lfs pull"
"""The error for a Git LFS pointer. It continues a sentence that begins with the file's path."""
_PLACEHOLDER_MESSAGES = {
    rb"version https://(?:git-lfs|hawser)": LFS_POINTER_MESSAGE,
    rb"(?:(?:\.\./)*\.git)?/annex/objects/": "is only a git-annex pointer, so get the file with: git annex get",
    rb"(?:<\?xml[^>]*>\s*)?<(?:!|html|head|body|title|script|meta|h1|div)": "is a web page; download it again",
    rb"(?:<\?xml[^>]*>\s*)?<Error|\{\s*\"|[ -~]{0,200}(?:not found|denied|forbidden|unauthorized|restricted|expired"
    rb"|too many requests|invalid username)": "contains a server's error message instead of the file; download it again",
}
"""Maps a pattern for the start of a text that a download can leave in place of a file to the error message."""


def is_video(path: str) -> bool:
    """Return whether a file's name has a video suffix."""
    stem, _, suffix = path.rpartition("/")[2].rpartition(".")
    return bool(stem) and f".{suffix.lower()}" in VIDEO_SUFFIXES


def is_animated(head: bytes) -> bool:
    """Return whether the first bytes of a file are those of an animated WebP, PNG, AVIF or GIF image."""
    header_match = _ANIMATION_HEADER_PATTERN.match(head)

    # Every extended WebP matches the pattern, but only one with the flag of value 2 is animated.
    return header_match is not None and (header_match[1] is None or bool(header_match[1][0] & 2))


def explain_placeholder_file(head: bytes) -> str | None:
    """Explain a file that holds a text, such as an error page or a Git LFS pointer, in place of the expected content.

    Args:
        head: The first bytes of the file.

    Returns:
        What the file is and what to do, worded to follow the file's path. None if it is not such a placeholder.
    """
    # A zero byte shows that the file is not text. Otherwise, skip a UTF-8 byte order mark and leading white space.
    text = b"" if b"\0" in head else head.removeprefix(b"\xef\xbb\xbf").lstrip()
    return next(
        (message for pattern, message in _PLACEHOLDER_MESSAGES.items() if re.match(pattern, text, re.IGNORECASE)), None
    )
