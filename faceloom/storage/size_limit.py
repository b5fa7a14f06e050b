"""Count the bytes of a download through fsspec, and stop it when they exceed a limit."""

from fsspec.callbacks import Callback  # type: ignore[import-untyped]

from faceloom.storage.download_progress import record_received
from faceloom.storage.storage_errors import TooLarge


class SizeLimitCallback(Callback):  # type: ignore[misc]
    """A progress callback that stops a download by raising :class:`TooLarge`.

    It raises before the download begins if the storage reports the size, and otherwise once too many bytes have arrived.
    """

    def __init__(self, max_bytes: int | None) -> None:
        super().__init__()
        self._max_bytes = max_bytes

    def set_size(self, size: int | None) -> None:
        """Record the size that the storage reports, and check it against the limit."""
        super().set_size(size)
        self._check(size or 0)

    def relative_update(self, inc: int = 1) -> None:
        """Record ``inc`` received bytes, and check their total against the limit."""
        super().relative_update(inc)
        record_received(inc)
        self._check(self.value)

    def absolute_update(self, value: int) -> None:
        """Set the total of received bytes, which is how Azure reports them."""
        self.relative_update(value - self.value)

    def _check(self, nbytes: int) -> None:
        """Raise :class:`TooLarge` if ``nbytes`` exceeds the limit."""
        if self._max_bytes is not None and nbytes > self._max_bytes:
            raise TooLarge
