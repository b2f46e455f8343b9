"""The controller's access to the API server, with its pod's ServiceAccount."""

import json
import os
import ssl
import threading
import time
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPException, HTTPResponse, HTTPSConnection
from pathlib import Path
from queue import LifoQueue
from typing import Any

Json = Any
ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
TLS = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
# Seconds. A watch that is silent for so long is opened again: its server may have lost power.
TIMEOUT = 20
RETRY_INTERVAL = 0.5
CONNECTIONS = 4


class ApiError(HTTPException):
    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code = code


def connect() -> HTTPSConnection:
    return HTTPSConnection(os.environ["API_SERVER"], context=TLS, timeout=TIMEOUT)


POOL: LifoQueue[HTTPSConnection] = LifoQueue()
for _ in range(CONNECTIONS):
    POOL.put(connect())


def send(connection: HTTPSConnection, method: str, path: str, body: Json = None) -> HTTPResponse:
    headers = {
        "Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}",
        "Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json",
    }
    connection.request(method, path, body and json.dumps(body), headers)
    response = connection.getresponse()
    if response.status >= 300:
        raise ApiError(response.status, f"{method} {path}: {response.read().decode()}")
    return response


def call(method: str, path: str, body: Json = None) -> Json:
    connection = POOL.get()
    try:
        try:
            return json.load(send(connection, method, path, body))
        except (ConnectionError, ssl.SSLError):
            # The server closes an idle connection.
            connection.close()
            return json.load(send(connection, method, path, body))
    except (OSError, HTTPException):
        connection.close()
        raise
    finally:
        POOL.put(connection)


class Controller(threading.Thread):
    """Reconciles each object of a collection in a thread of its own, after every change and until it succeeds."""

    def __init__(self, collection: str, reconcile: Callable[[Json], None]) -> None:
        super().__init__()
        self._collection, self._reconcile = collection, reconcile
        # The newest state of the objects that have a thread; None for one that is gone.
        self._pending: dict[str, Json] = {}
        self._lock = threading.Lock()

    def run(self) -> None:
        while True:
            try:
                with closing(connect()) as connection:
                    # Such a watch begins with all objects.
                    for event in map(
                        json.loads, send(connection, "GET", f"{self._collection}?watch=1&resourceVersion=0")
                    ):
                        if event["type"] == "ERROR":
                            raise ApiError(event["object"]["code"], event["object"]["message"])
                        self._enqueue(event["object"], is_gone=event["type"] == "DELETED")
            except TimeoutError:
                pass
            except (OSError, HTTPException, ValueError) as error:
                print(f"failed to watch {self._collection}: {error}", flush=True)
                time.sleep(RETRY_INTERVAL)
            with self._lock:
                self._pending = dict.fromkeys(self._pending)

    def _enqueue(self, state: Json, is_gone: bool) -> None:
        key = f"{state['metadata'].get('namespace', '')}/{state['metadata']['name']}"
        with self._lock:
            if key not in self._pending:
                threading.Thread(target=self._work, args=(key,)).start()
            self._pending[key] = None if is_gone else state

    def _work(self, key: str) -> None:
        done = None
        while True:
            with self._lock:
                state = self._pending[key]
                if state is None or state is done:
                    del self._pending[key]
                    return
            try:
                self._reconcile(state)
                done = state
            except Exception as error:
                # The state was outdated, and the watch brings a newer one.
                if isinstance(error, ApiError) and error.code == 409:
                    done = state
                    continue
                print(f"failed to reconcile {self._collection} {key}: {error!r}", flush=True)
                time.sleep(RETRY_INTERVAL)
