"""Requests to the HTTP interfaces of the stack's own servers, which never go through a proxy."""

import http.client
import json
import urllib.request
from typing import Any

TIMEOUT_S = 10


def ask(url: str, body: object = None, timeout_s: float = TIMEOUT_S) -> dict[str, Any] | None:
    """Returns the JSON response, an empty one for other text, or None if the request failed."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"})
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(request, timeout=timeout_s) as response:
            is_json = response.headers.get_content_type() == "application/json"
            return dict(json.load(response)) if is_json else {}
    except (OSError, http.client.HTTPException):
        return None
