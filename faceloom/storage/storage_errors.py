"""Tells apart the errors of a storage, whichever library raised them: transient, refused or final. Messages hide secrets."""

import asyncio
import errno
import http.client
import os
import re
from collections.abc import Iterator

_TRANSIENT_STATUS = frozenset({408, 429, 500, 502, 503, 504})
_THROTTLED_CODES = frozenset(
    {"SlowDown", "Throttling", "ThrottlingException", "RequestThrottled", "RequestLimitExceeded"}
    | {"TooManyRequestsException"}
)
_CHECKSUM_CODES = frozenset({"XAmzContentSHA256Mismatch", "BadDigest"})
# Codes that are transient although their status is not: a body that broke off has 400, a conflicting write has 409.
_TRANSIENT_CODES = (
    _THROTTLED_CODES
    | {"RequestTimeout", "IncompleteBody", "OperationAborted"}
    | _CHECKSUM_CODES
    | {"InternalError", "ServiceUnavailable"}
)
_TRANSIENT_ERRNO = frozenset(
    {errno.ECONNRESET, errno.ECONNABORTED, errno.ECONNREFUSED, errno.EPIPE, errno.ETIMEDOUT}
    | {errno.ENETUNREACH, errno.EHOSTUNREACH, errno.ENETDOWN, errno.ENETRESET}
)
# By package and name, because none of the packages has to be installed. A class also stands for its subclasses.
_TRANSIENT_CLASSES = frozenset(
    {
        "botocore.HTTPClientError",
        "botocore.ConnectionError",
        "botocore.IncompleteReadError",
        "botocore.ResponseParserError",
    }
    | {"aiohttp.ClientPayloadError", "aiohttp.ClientConnectionError", "urllib3.ProtocolError"}
    | {"requests.ConnectionError", "requests.Timeout", "requests.ChunkedEncodingError"}
    | {"gcsfs.ChecksumError", "google.TransportError"}
    | {"azure.ServiceRequestError", "azure.ServiceResponseError", "azure.IncompleteReadError"}
)
_PERMANENT_CLASSES = frozenset({"botocore.SSLError", "aiohttp.ClientSSLError", "requests.SSLError"})
_REFUSED_STATUS = frozenset({401, 403, 407})
_EXPIRED_CODES = frozenset({"ExpiredToken", "TokenRefreshRequired"})
_REFUSED_CODES = _EXPIRED_CODES | {"InvalidToken", "InvalidAccessKeyId"}
_WRONG_REGION = "AuthorizationHeaderMalformed"
_STILL_EXPIRED = "refreshed credentials are still expired"
"""In a plain ``RuntimeError`` of botocore."""
_REFUSED_CLASSES = (
    "Credential",
    "ClientAuthentication",
    "ProfileNotFound",
    "TokenRetrieval",
    "UnauthorizedSSOToken",
    "RefreshError",
)
_FORBIDDEN = "Forbidden: "
"""With this, gcsfs begins the text of a plain ``OSError`` where Google answers 403."""
_PACKAGES = frozenset(
    {"botocore", "aiobotocore", "s3fs", "aiohttp", "gcsfs", "google", "adlfs", "azure", "fsspec", "requests", "urllib3"}
)

_URL = re.compile(r"([a-zA-Z][a-zA-Z0-9+.:-]*)://")
_USER_IS_SECRET = frozenset({"http", "https", "s3", "s3a", "gs", "gcs"})
_SIGNATURE = re.compile(
    r"([?&](?:x-amz-(?:signature|credential|security-token)|x-goog-(?:signature|credential)|awsaccesskeyid|signature|sig"
    r"|token|access_token|key|api_key|secret|password)=)[^&#\s]+",
    re.IGNORECASE,
)
_USER = re.compile(r"(://)[^/@\s]+@")
_SECRET_NAME = re.compile(r"SECRET|TOKEN|PASSWORD|ACCESS_KEY|ACCOUNT_KEY|CONNECTION_STRING|CREDENTIAL")
_SHORTEST_SECRET = 6


def is_transient(error: BaseException) -> bool:
    """Whether the same transfer may succeed a little later: throttling, 5xx, broken connections, timeouts.

    Missing files, refused credentials and bad requests are not transient, nor are problems of this machine.
    """
    found = [_judged(each) for each in _iter_error_chain(error)]
    return next((verdict for verdict in found if verdict is not None), False)


def is_refused(error: BaseException) -> bool:
    """Whether the storage refused the credentials, or there are none."""
    if is_transient(error) or _is_archived(error):
        return False
    return _lacks_credentials(error) or any(
        _status(each) in _REFUSED_STATUS or _code(each) == _WRONG_REGION for each in _iter_error_chain(error)
    )


def _lacks_credentials(error: BaseException) -> bool:
    """Whether they are missing, unknown or expired, so that no object can be read."""
    return _has_expired(error) or any(
        _status(each) == 401
        or _code(each) in _REFUSED_CODES
        or any(name in type(each).__name__ for name in _REFUSED_CLASSES)
        or str(getattr(each, "operation_name", "")).startswith("AssumeRole")
        for each in _iter_error_chain(error)
    )


def _has_expired(error: BaseException) -> bool:
    return any(
        _code(each) in _EXPIRED_CODES or (type(each) is RuntimeError and _STILL_EXPIRED in str(each))
        for each in _iter_error_chain(error)
    )


def _may_be_outage(error: BaseException) -> bool:
    """Whether an outage gives such errors."""
    return is_transient(error) or _lacks_credentials(error)


def _is_throttled(error: BaseException) -> bool:
    return any(_code(each) in _THROTTLED_CODES or _status(each) == 429 for each in _iter_error_chain(error))


def _rejects_checksum(error: BaseException) -> bool:
    return any(_code(each) in _CHECKSUM_CODES for each in _iter_error_chain(error))


def _lacks_error_code(error: BaseException) -> bool:
    """Whether S3 has refused without a reason, as it does for HEAD."""
    return any(_code(each) in ("400", "403") for each in _iter_error_chain(error))


def _is_archived(error: BaseException) -> bool:
    return any(
        _code(each) == "InvalidObjectState" or getattr(each, "error_code", None) == "BlobArchived"
        for each in _iter_error_chain(error)
    )


def is_of_storage(error: BaseException) -> bool:
    """Whether a storage library raised the error."""
    return any(
        type(each).__module__.partition(".")[0] in _PACKAGES or _is_forbidden(each) for each in _iter_error_chain(error)
    )


def reason(error: BaseException) -> str:
    """Describe the error in one line, without secrets."""
    code = next((code for each in _iter_error_chain(error) if (code := _code(each))), None)
    text = error.strerror if isinstance(error, OSError) and error.strerror else str(error)
    told = text.strip().splitlines() or [type(error).__name__]
    line = told[0] if code is None or code in told[0] else f"{code}: {told[0]}"
    return scrubbed(line)


def remedy(error: BaseException) -> str:
    """Say what to do about an error of the storage. Ledgers store this text, so it must stay as it is."""
    if _is_archived(error):
        return "the object is in an archive class, such as Glacier; restore it first (for S3, aws s3api restore-object)"
    if is_refused(error):
        return (
            "the storage refuses the credentials, or they lack permissions; set them in the environment (for S3, "
            "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE; for Google Cloud, GOOGLE_APPLICATION_CREDENTIALS), "
            "or use the role of the machine"
        )
    if _rejects_checksum(error):
        return "the storage rejects the checksum of an upload; try AWS_REQUEST_CHECKSUM_CALCULATION=when_required"
    if is_transient(error):
        return "the storage is unreachable or busy; check its address (for S3, AWS_ENDPOINT_URL) and try again"
    return "check that the bucket exists and that the URL is right"


def _judged(error: BaseException) -> bool | None:
    """Whether ``error`` itself is transient. None if only its cause can tell."""
    names = {f"{kind.__module__.partition('.')[0]}.{kind.__name__}" for kind in type(error).__mro__}
    if names & _PERMANENT_CLASSES:
        return False
    if _code(error) in _TRANSIENT_CODES:
        return True
    status = _status(error)
    if status is not None:
        return status in _TRANSIENT_STATUS
    if names & _TRANSIENT_CLASSES or isinstance(
        error, ConnectionError | TimeoutError | http.client.HTTPException | asyncio.IncompleteReadError
    ):
        return True
    if isinstance(error, OSError) and error.errno in _TRANSIENT_ERRNO:
        return True
    return None


def _status(error: BaseException) -> int | None:
    """Return the HTTP status of an error of botocore, aiohttp, requests, gcsfs or azure, if it has one."""
    response = getattr(error, "response", None)
    if isinstance(response, dict):
        found = response.get("ResponseMetadata", {}).get("HTTPStatusCode")
    else:
        found = getattr(response, "status_code", None)
    for name in ("status", "code", "status_code"):
        found = found if found is not None else getattr(error, name, None)
    try:
        return int(found) if found is not None else 403 if _is_forbidden(error) else None
    except (TypeError, ValueError):
        return None


def _is_forbidden(error: BaseException) -> bool:
    return type(error) is OSError and str(error).startswith(_FORBIDDEN)


def _code(error: BaseException) -> str | None:
    """Return the error code of S3."""
    response = getattr(error, "response", None)
    code = response.get("Error", {}).get("Code") if isinstance(response, dict) else None
    return str(code) if code else None


def _iter_error_chain(error: BaseException) -> Iterator[BaseException]:
    """Yield ``error`` and its causes. s3fs raises Python's own exceptions from those of botocore."""
    seen: set[int] = set()
    each: BaseException | None = error
    while each is not None and id(each) not in seen:
        seen.add(id(each))
        yield each
        each = each.__cause__


def holds_secret(text: str) -> bool:
    """Whether a URL contains a password, or a signature that gives access to private data."""
    url = _URL.match(text)
    if url is None:
        return False
    user, at, _ = text[url.end() :].partition("/")[0].rpartition("@")
    named = bool(at) and (":" in user or url[1].lower() in _USER_IS_SECRET)
    return named or _SIGNATURE.search(text) is not None


def scrubbed(text: str) -> str:
    """Return ``text`` without the passwords and signatures in its URLs, and without the secrets in the environment."""
    text = _SIGNATURE.sub(r"\1***", _USER.sub(r"\1***@", text))
    for name, value in os.environ.items():
        if len(value) >= _SHORTEST_SECRET and _SECRET_NAME.search(name.upper()):
            text = text.replace(value, "***")
    return text
