"""Define the errors of reading a source video or photo. Ledgers store their class names, which therefore cannot change."""


class VideoError(Exception):
    """The base class of errors about an unusable file. The subclass gives the cause; the message names the file and the
    remedy.
    """


class NotAFileError(VideoError):
    """The file is missing, cannot be read, or is not a regular file."""


class EmptyFileError(VideoError):
    """The file has zero bytes."""


class LfsPointerError(VideoError):
    """The file is a Git LFS pointer, whose content has not been fetched."""


class NotFootageError(VideoError):
    """The file is something other than footage, such as an error page or an animated image. Retrying does not help."""


class NoVideoStreamError(VideoError):
    """The container has no video stream: it holds only audio, possibly with cover art."""


class TruncatedVideoError(VideoError):
    """The file is truncated: its index is unreadable, or lists more frames than the file holds."""


class SpanError(VideoError):
    """The manifest names a time span that the video does not have."""


class OversizedVideoError(VideoError):
    """The video exceeds a limit on its frame size, its number of frames or its duration, or its frames have no pixels.

    The limits guard against damaged headers, and against files that were made to exhaust the machine's resources.
    """


class UnreadableVideoError(VideoError):
    """The container or its frames cannot be decoded."""


class UnpairedError(VideoError):
    """An audio file cannot be used as the audio of its video. The message is the rest of a sentence that begins with
    the audio file's name.
    """


class OversizedPhotoError(VideoError):
    """The photo has too many pixels or bytes."""


class UnreadablePhotoError(VideoError):
    """The file is damaged or truncated, or is not an image in a supported format."""


class FetchError(Exception):
    """The storage did not deliver a source. The source itself may be fine."""


class TooLargeError(VideoError):
    """A remote file is larger than ``storage.source_mib``."""


class SourceChangedError(VideoError):
    """The file is not the one that was curated, or it has changed while it was read."""
