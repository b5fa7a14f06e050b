"""The paths of object stores. They keep their guard and their account when they are joined, pickled or written as text."""

import os
from collections.abc import Mapping
from typing import Any

from upath.implementations import cloud

from faceloom.storage._guard import GuardedFileSystem


class _Guarded(cloud.CloudPath):
    __slots__ = ()

    def __new__(cls, *_: Any, **__: Any) -> Any:
        return object.__new__(cls)  # UPath insists on the class in its registry, which the user's own paths share

    @classmethod
    def _fs_factory(cls, urlpath: str, protocol: str, storage_options: Mapping[str, Any]) -> Any:
        system = super()._fs_factory(urlpath, protocol, storage_options)
        return GuardedFileSystem(system, f"{cls.__name__}/{_find_account(storage_options)}")


class S3Path(_Guarded, cloud.S3Path):
    """On S3, or a store with its interface."""

    __slots__ = ()


class GCSPath(_Guarded, cloud.GCSPath):
    """On Google Cloud."""

    __slots__ = ()


class AzurePath(_Guarded, cloud.AzurePath):
    """On Azure."""

    __slots__ = ()

    def __str__(self) -> str:
        text = super().__str__()
        protocol, is_url, rest = text.partition("://")
        if not is_url or not (account := _find_account(self.storage_options)):
            return text
        container, _, key = rest.partition("/")
        return f"{protocol}://{container}@{account}.dfs.core.windows.net/{key}"


def _find_account(options: Mapping[str, Any]) -> str:
    """The Azure account that only the URL names. Otherwise paths stay short, as older ledgers have them."""
    account = options.get("account_name", "")
    is_known = (
        os.environ.get("AZURE_STORAGE_CONNECTION_STRING") or os.environ.get("AZURE_STORAGE_ACCOUNT_NAME") == account
    )
    return "" if is_known else str(account)


PATH_CLASS_BY_PROTOCOL: dict[str, Any] = {
    **dict.fromkeys(("s3", "s3a"), S3Path),
    **dict.fromkeys(("gs", "gcs"), GCSPath),
    **dict.fromkeys(("abfs", "abfss", "az"), AzurePath),
}
