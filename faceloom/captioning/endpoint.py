"""A client for a model behind an OpenAI-compatible chat endpoint.

It retries transient errors, makes all threads wait at a rate limit, and adapts its request to options that the model
rejects.
"""

import re
import threading
import time
from collections.abc import Mapping
from http import HTTPStatus
from logging import getLogger
from typing import Any

import requests
from urllib3.exceptions import InvalidHeader
from urllib3.util import Retry

from faceloom.errors import UserError
from faceloom.shards.side_tables.caption_cleaning import REFUSAL_MESSAGE_PREFIX
from faceloom.storage.storage_errors import is_transient, scrubbed

logger = getLogger(__name__)

_TIMEOUT_S = (10, 300)
"""The timeouts for connecting, and for waiting for an answer."""
_RETRY = Retry(total=4, backoff_factor=1, retry_after_max=60)
"""The policy for retrying transient errors."""
_ABORTED_FINISH_REASONS = ("abort", "error")
"""The values of ``finish_reason`` with which a server reports that it could not complete an answer."""
_MAX_DELAY_S = 60
"""The longest single pause at a rate limit, before rounding up. It is also the default if the server names no delay."""
_MAX_TOTAL_WAIT_S = 300
"""Requests give up at a rate limit after pausing this long without any answer."""
_RETRY_DELAY_PATTERN = re.compile(r"retryDelay\W+(\d+(?:\.\d+)?)s")
"""Matches the delay in the body of Gemini's errors, which gateways pass on as escaped text."""


class _RateLimitGate:
    """Makes all threads wait when the server tells one of them that there are too many requests.

    The thread that pauses holds a lock, which the others need before they send a request.

    Args:
        stopping: An event that ends a pause early.
    """

    def __init__(self, stopping: threading.Event) -> None:
        self._stopping = stopping
        self._lock = threading.Lock()
        self._num_pauses = 0
        self._waited_s = 0.0
        """The total duration of the pauses since the last successful answer."""

    def enter(self) -> int:
        """Wait until no pause is in progress, and return the number of pauses so far, which :meth:`wait_out` needs."""
        with self._lock:
            return self._num_pauses

    def note_answer(self) -> None:
        """Record that a request has succeeded, which resets the time spent waiting."""
        self._waited_s = 0.0

    def wait_out(self, num_earlier_pauses: int, response: requests.Response) -> bool:
        """Pause after a rate-limit error, unless another thread has paused since the request was sent.

        Args:
            num_earlier_pauses: What :meth:`enter` returned before the request.

        Returns:
            Whether to try again. False if the quota is used up, or if waiting has not helped for too long.
        """
        with self._lock:
            if num_earlier_pauses != self._num_pauses:
                return True
            if self._waited_s >= _MAX_TOTAL_WAIT_S or "insufficient_quota" in response.text:
                return False
            # Add a second, because delays are rounded down. Wait at least as long as so far, which doubles a delay that
            # has not helped.
            delay_s = int(min(max(_read_delay_s(response), self._waited_s), _MAX_DELAY_S)) + 1
            if not self._num_pauses:
                logger.warning(
                    "the endpoint is rate-limiting requests; waiting %d s, and again whenever needed", delay_s
                )
            self._waited_s += delay_s
            for _ in range(delay_s):
                if not self._stopping.is_set():
                    time.sleep(1)
            self._num_pauses += 1
            return True


class ChatEndpoint:
    """One model at an OpenAI-compatible endpoint. Several threads may use it at the same time.

    Args:
        url: The base URL, without ``/chat/completions``.
        key: The API key, or None to send none.
        limits: Ascending limits on the tokens of an answer. An answer that is truncated is requested again with the next
            one.
    """

    def __init__(self, url: str, model: str, key: str | None, limits: tuple[int, ...]) -> None:
        self._url = f"{url.rstrip('/')}/chat/completions"
        self._headers = {"Authorization": f"Bearer {key}"} if key else {}
        self._options: Mapping[str, Any] = {"model": model, "temperature": 0, "max_tokens": None}
        """The options of a request. The token limit is filled in for each request, under whichever name the model
        accepts.
        """
        self._token_limits = limits
        self._local = threading.local()
        self.stopping = threading.Event()
        """While this event is set, no request is sent, and nobody waits for a rate limit."""
        self._rate_limit = _RateLimitGate(self.stopping)

    def ask(self, content: list[dict[str, Any]]) -> tuple[str, int | None]:
        """Send a user message, and raise the token limit until the answer is complete.

        Later calls start with the limit that was enough.

        Args:
            content: The parts of the message, in OpenAI's format.

        Returns:
            The answer and None, or an empty text and the highest token limit if even that truncated the answer.

        Raises:
            UserError: If the model refuses, or if there is no answer after a few attempts. The message gives the reason.
        """
        exceeded_limit = None
        for limit in self._token_limits:
            try:
                answer, is_truncated = self._request_with_retries(content, limit)
            except UserError as error:
                if exceeded_limit is None or str(error).startswith(REFUSAL_MESSAGE_PREFIX):
                    raise
                raise UserError(
                    f"the answer was cut off at {exceeded_limit} tokens, and a retry with {limit} tokens failed: "
                    f"{error}"
                ) from None
            if not is_truncated:
                self._token_limits = tuple(token_limit for token_limit in self._token_limits if token_limit >= limit)
                return answer, None
            exceeded_limit = limit
        return "", exceeded_limit

    def _request_with_retries(self, content: list[dict[str, Any]], limit: int) -> tuple[str, bool]:
        """Request an answer with one token limit, and return its text and whether it was truncated.

        The request is repeated after a rejected option, a rate limit or a transient error.
        """
        # Retry here rather than in an adapter of the session, which would miss an answer that breaks off after its
        # headers.
        retry = _RETRY
        while True:
            num_pauses = self._rate_limit.enter()
            options = self._options
            if self.stopping.is_set():
                raise UserError("the run was stopped")
            request_options = {name: limit if name.endswith("_tokens") else value for name, value in options.items()}
            try:
                return _parse_completion(
                    self._post({**request_options, "messages": [{"role": "user", "content": content}]})
                )
            except requests.RequestException as error:
                response = error.response
                failure = UserError(scrubbed(" ".join(str(error).split())))
                if (accepted_options := _adapt_rejected_options(options, response)) != options:
                    self._options = accepted_options
                elif response is not None and response.status_code == HTTPStatus.TOO_MANY_REQUESTS:
                    if not self._rate_limit.wait_out(num_pauses, response):
                        raise failure from None
                elif retry.total and is_transient(error):
                    retry = retry.increment()
                    _sleep_before_retry(retry, response)
                else:
                    raise failure from None
            except ValueError, LookupError, TypeError, AttributeError:
                raise UserError("the response is not in the format of the OpenAI API") from None

    def _post(self, body: Mapping[str, Any]) -> Any:
        """Post a request in this thread's session, and return the decoded JSON. An error status or a redirect raises
        ``HTTPError``.
        """
        if not hasattr(self._local, "session"):
            self._local.session = requests.Session()
            # Otherwise requests would take a password for this host from ~/.netrc, and leave out the key.
            self._local.session.auth = lambda request: request
        # Redirects could send the images to a host that the user did not name.
        response = self._local.session.post(
            self._url, json=body, headers=self._headers, timeout=_TIMEOUT_S, allow_redirects=False
        )
        if not response.ok or response.is_redirect:
            raise requests.HTTPError(f"{response.status_code}: {response.text[:200]}", response=response)
        self._rate_limit.note_answer()
        return response.json()


def list_served_models(url: str, key: str | None) -> list[str]:
    """Return the names of the models at an endpoint. Raise :class:`UserError` with the reason if it does not list them."""
    try:
        response = requests.get(
            f"{url.rstrip('/')}/models",
            headers={"Authorization": f"Bearer {key}"} if key else {},
            auth=lambda request: request,  # Keeps a password in ~/.netrc from replacing the key.
            timeout=_TIMEOUT_S[0],
            allow_redirects=False,
        )
    except requests.RequestException as error:
        raise UserError(f"it cannot be reached ({type(error).__name__})") from None
    if response.status_code != HTTPStatus.OK:
        raise UserError(f"it does not list its models (HTTP {response.status_code})")
    try:
        return [str(model["id"]) for model in response.json()["data"]]
    except ValueError, LookupError, TypeError:
        raise UserError("the response is not in the format of the OpenAI API") from None


def _adapt_rejected_options(options: Mapping[str, Any], response: requests.Response | None) -> Mapping[str, Any]:
    """Return the request options, after dropping or renaming those that an error response calls unsupported.

    OpenAI's reasoning models take no temperature, and call the token limit ``max_completion_tokens``, which not all
    servers know. A model's name does not reveal its kind, and gateways pass on only the text of an error, so that text
    decides.
    """
    adapted_options = dict(options)
    if response is not None and response.status_code == HTTPStatus.BAD_REQUEST and "support" in response.text:
        if "max_completion_tokens" in response.text and "max_tokens" in adapted_options:
            adapted_options["max_completion_tokens"] = adapted_options.pop("max_tokens")
        if "temperature" in response.text:
            adapted_options.pop("temperature", None)
    return adapted_options


def _read_delay_s(response: requests.Response) -> float:
    """Return how long a rate-limiting server asks the client to wait, or a minute if it does not say."""
    try:
        return _RETRY.parse_retry_after(response.headers.get("Retry-After", "").partition(".")[0])
    except InvalidHeader:
        return float(match[1]) if (match := _RETRY_DELAY_PATTERN.search(response.text)) else _MAX_DELAY_S


def _sleep_before_retry(retry: Retry, response: requests.Response | None) -> None:
    """Sleep for as long as the response's ``Retry-After`` header asks, or else for the backoff time."""
    try:
        retry.sleep(None if response is None else response.raw)
    except InvalidHeader:  # For example, Retry-After: 1.5
        retry.sleep()


def _parse_completion(completion: Any) -> tuple[str, bool]:
    """Return the text of a chat completion, and whether the token limit truncated it.

    Raises:
        UserError: If the model refused, if a content filter intervened, or if the server aborted the answer.
    """
    choice = completion["choices"][0]
    message = choice.get("message") or {}
    reason = choice.get("finish_reason")
    if refusal := message.get("refusal"):
        raise UserError(f"{REFUSAL_MESSAGE_PREFIX}: {refusal[:200]!r}")
    if str(reason).startswith("content_filter"):
        raise UserError(f"{REFUSAL_MESSAGE_PREFIX}: the endpoint ended the answer early ({reason})")
    if reason in _ABORTED_FINISH_REASONS:
        raise UserError(f"the endpoint ended the answer early ({reason})")
    # A server that returns the reasoning separately sends no content until the reasoning is over.
    return (message.get("content") or "").strip(), reason == "length"
