"""HTTP on one thread. The parsers are generators that yield when they need more bytes."""

import selectors
import socket
import time
from collections.abc import Callable, Generator

Headers = dict[str, str]
Parser = Generator[None, None, None]
PATIENCE = 30.0


class Network:
    def __init__(self) -> None:
        self.selector = selectors.DefaultSelector()

    def poll(self, timeout: float) -> None:
        for key, _ in self.selector.select(timeout):
            key.data()

    def wait(self, is_done: Callable[[], object]) -> None:
        deadline = time.monotonic() + PATIENCE
        while not is_done():
            if time.monotonic() > deadline:
                raise TimeoutError("no response")
            self.poll(0.02)

    def listen(self, ip: str, parse: Callable[["Connection"], Parser]) -> int:
        listener = socket.create_server((ip, 0))
        self.selector.register(listener, selectors.EVENT_READ, lambda: Connection(self, listener.accept()[0], parse))
        return listener.getsockname()[1]

    def connect(self, port: int, parse: Callable[["Connection"], Parser]) -> "Connection":
        return Connection(self, socket.create_connection(("127.0.0.1", port), PATIENCE), parse)


class Connection:
    def __init__(self, network: Network, stream: socket.socket, parse: Callable[["Connection"], Parser]) -> None:
        self.network, self.stream, self.input, self.is_open = network, stream, b"", True
        self.parser = parse(self)
        network.selector.register(stream, selectors.EVENT_READ, self.receive)

    def receive(self) -> None:
        try:
            data = self.stream.recv(1 << 16)
        except ConnectionResetError:
            data = b""
        self.input += data
        if not data or next(self.parser, "ended"):
            self.close()

    def close(self) -> None:
        if self.is_open:
            self.is_open = False
            self.network.selector.unregister(self.stream)
            self.stream.close()

    def post(self, path: str, headers: Headers, body: bytes) -> None:
        if not self.is_open:
            raise ConnectionError("the master has closed the connection")
        lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        head = f"POST {path} HTTP/1.1\r\nHost: localhost\r\n{lines}Content-Length: {len(body)}\r\n\r\n"
        self.stream.sendall(head.encode() + body)

    def until(self, end: bytes) -> Generator[None, None, bytes]:
        while end not in self.input:
            yield
        data, _, self.input = self.input.partition(end)
        return data

    def exactly(self, length: int) -> Generator[None, None, bytes]:
        while len(self.input) < length:
            yield
        data, self.input = self.input[:length], self.input[length:]
        return data

    def head(self) -> Generator[None, None, tuple[str, Headers]]:
        """The path or the status, and the headers."""
        first, *lines = (yield from self.until(b"\r\n\r\n")).decode().split("\r\n")
        pairs = (line.partition(":") for line in lines)
        return first.split()[1], {name.lower(): value.strip() for name, _, value in pairs}

    def chunk(self) -> Generator[None, None, bytes]:
        length = int((yield from self.until(b"\r\n")), 16)
        return (yield from self.exactly(length + 2))[:-2]

    def body(self, headers: Headers) -> Generator[None, None, bytes]:
        body = yield from self.exactly(int(headers.get("content-length", 0)))
        while "transfer-encoding" in headers and (chunk := (yield from self.chunk())):
            body += chunk
        return body
