"""A client of the console's JSON API, for checks."""

import http.client
import json
import ssl
import urllib.parse
from dataclasses import dataclass
from typing import Any

PREFIX = "/console/api/v1/"


class ApiError(Exception):
    """A response with another status than 200."""

    def __init__(self, status: int, error: dict[str, Any]) -> None:
        super().__init__(f"{status}: {error}")
        self.status = status
        self.code, self.message, self.remedy = error["code"], error["message"], error["remedy"]


@dataclass
class Response:
    """An HTTP response."""

    status: int
    headers: http.client.HTTPMessage
    body: bytes

    def json(self) -> Any:
        """Returns the body, or raises the error in it."""
        if self.status != 200:
            raise ApiError(self.status, json.loads(self.body)["error"])
        return json.loads(self.body)


class Console:
    """The console on the admin port at `address`, which is host:port."""

    def __init__(self, address: str, tls: ssl.SSLContext | None = None) -> None:
        self.address, self.tls = address, tls
        self.headers = {"Content-Type": "application/json"}

    def request(
        self, path: str, body: bytes | None = None, headers: dict[str, str] | None = None
    ) -> Response:
        """Sends a GET, or a POST if there is a body."""
        connection = (
            http.client.HTTPSConnection(self.address, timeout=60, context=self.tls)
            if self.tls
            else http.client.HTTPConnection(self.address, timeout=60)
        )
        try:
            method = "GET" if body is None else "POST"
            connection.request(method, path, body, self.headers | (headers or {}))
            response = connection.getresponse()
            return Response(response.status, response.headers, response.read())
        finally:
            connection.close()

    def get(self, route: str, /, **query: Any) -> Any:
        """Reads a route."""
        texts = {k: json.dumps(v) if isinstance(v, bool) else v for k, v in query.items()}
        return self.request(f"{PREFIX}{route}?{urllib.parse.urlencode(texts)}").json()

    def post(self, route: str, /, **body: Any) -> Any:
        """Posts the arguments to a route."""
        return self.request(PREFIX + route, json.dumps(body).encode()).json()

    def log_in(self, username: str, password: str) -> "Console":
        """Makes the following requests those of a user."""
        session = self.post("session/login", username=username, password=password, bearer=True)
        self.headers["Authorization"] = f"Bearer {session['key']}"
        return self


def refused(method: Any, /, *arguments: Any, **fields: Any) -> ApiError:
    """Returns the error of a call that must fail."""
    try:
        result = method(*arguments, **fields)
    except ApiError as error:
        return error
    raise AssertionError(f"{arguments} {fields} was not refused: {result}")
