"""Mocks of a hosted schema registry and an OIDC provider: python3 -m stack.hosted_mock DIRECTORY.

The registry requires a client certificate and an Authorization header, keeps ids per context,
sorts JSON members, refuses a new field without a default, and forbids changing that rule.
"""

import base64
import json
import ssl
import sys
import threading
import time
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, unquote, urlsplit

from . import certificates, service
from .layout import Stack

TOKEN_LIFETIME_S = 10
CLIENT = "Basic " + base64.b64encode(b"admin:client-secret").decode()
Response = tuple[int, object]


def context_of(subject: str) -> str:
    return subject.split(":")[1] if subject.startswith(":.") else "."


class State:
    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.schemas: dict[str, list[str]] = defaultdict(list)
        self.versions: dict[str, list[str]] = {}
        self.accepted: list[str] = []
        self.throttled = 0

    def accept(self, authorization: str) -> None:
        self.accepted = [authorization]

    def tokens(self) -> int:
        return len(self.accepted)

    def throttle(self, requests: int) -> None:
        self.throttled = requests

    def subjects(self) -> list[str]:
        return sorted(self.versions)

    def wipe(self, reuse_ids: bool) -> None:
        """Forgets all subjects. With `reuse_ids`, the old ids lead to an unrelated schema."""
        with self.lock:
            self.versions.clear()
            for schemas in self.schemas.values():
                schemas[:] = ['"string"'] * len(schemas) if reuse_ids else []

    def forget(self, subject: str) -> None:
        """Forgets one subject. Its ids lead to an unrelated schema."""
        with self.lock:
            schemas = self.schemas[context_of(subject)]
            for text in self.versions.pop(subject):
                schemas[schemas.index(text)] = '"string"'

    def issue(self, authorization: str, body: str) -> Response:
        if authorization != CLIENT:
            return 401, {"error": "invalid_client"}
        if dict(parse_qsl(body)) != {"grant_type": "client_credentials", "scope": "read write"}:
            return 400, {"error": "invalid_scope"}
        claims = {"sub": "admin", "exp": int(time.time()) + TOKEN_LIFETIME_S}
        token = "".join(
            base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") + "."
            for part in ({"alg": "none"}, claims))
        self.accepted.append(f"Bearer {token}")
        return 200, {"access_token": token, "expires_in": TOKEN_LIFETIME_S}

    def register(self, subject: str, text: str) -> Response:
        schema = json.loads(text)
        text = json.dumps(schema, sort_keys=True)
        versions, schemas = self.versions.setdefault(subject, []), self.schemas[context_of(subject)]
        if versions and text not in versions:
            old = {field["name"] for field in json.loads(versions[-1])["fields"]}
            if any(f["name"] not in old and "default" not in f for f in schema["fields"]):
                return 409, {"message": "a new field has no default"}
        for known in (versions, schemas):
            if text not in known:
                known.append(text)
        return 200, {"id": schemas.index(text) + 1}

    def respond(self, method: str, target: str, authorization: str, body: str) -> Response:
        if target == "/token":
            return self.issue(authorization, body)
        if authorization not in self.accepted:
            return 401, {"message": f"unknown credentials {authorization}"}
        if self.throttled:
            self.throttled -= 1
            return 429, {"message": "too many requests"}
        url = urlsplit(target)
        query = dict(parse_qsl(url.query))
        match [method, *map(unquote, url.path.split("/")[1:])]:
            case ["GET", "subjects"]:
                prefix = query.get("subjectPrefix", "")
                return 200, [name for name in self.subjects() if name.startswith(prefix)]
            case ["POST", "subjects", subject, "versions"]:
                return self.register(subject, json.loads(body)["schema"])
            case ["GET", "subjects", subject, "versions"]:
                return 200, list(range(1, len(self.versions[subject]) + 1))
            case ["GET", "subjects", subject, "versions", number]:
                return 200, {"schema": self.versions[subject][int(number) - 1]}
            case ["DELETE", "subjects", subject]:
                return 200, [len(self.versions.pop(subject))]
            case ["GET", "schemas", "ids", number]:
                schemas = self.schemas[context_of(query.get("subject", ""))]
                return 200, {"schema": schemas[int(number) - 1]}
        return 403, {"message": "operation denied"}


STATE = State()


class Handler(BaseHTTPRequestHandler):
    def respond(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        authorization = self.headers.get("authorization", "")
        try:
            with STATE.lock:
                status, value = STATE.respond(self.command, self.path, authorization, body)
        except LookupError:
            status, value = 404, {"message": "not found"}
        content = json.dumps(value).encode()
        self.send_response_only(status)
        self.send_header("content-length", str(len(content)))
        if status == 429:
            self.send_header("retry-after", "1")
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_POST = do_PUT = do_DELETE = respond


def listen(tls: Path, client_certificate: ssl.VerifyMode) -> str:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=tls / "ca.crt")
    context.load_cert_chain(tls / "server.crt", tls / "server.key")
    context.verify_mode = client_certificate
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"https://127.0.0.1:{server.server_port}"


def main() -> None:
    certificates.make(Stack(sys.argv[1]))
    tls = Path(sys.argv[1]) / "tls"
    addresses = {"registry": listen(tls, ssl.CERT_REQUIRED),
                 "token": listen(tls, ssl.CERT_NONE) + "/token"}
    service.serve(addresses, STATE.accept, STATE.tokens, STATE.throttle, STATE.subjects, STATE.wipe,
                  STATE.forget)


if __name__ == "__main__":
    main()
