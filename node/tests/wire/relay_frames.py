"""A client of `POST MOUNT/use/PATH` that shares no code with ours, and a provider that shows its key in many ways."""

import base64
import contextlib
import functools
import gzip
import hashlib
import http.client
import json
import ssl
import struct
import time
import urllib.parse
import zlib

from basics import TIMEOUT_S
from run_guarded_provider import WEBSOCKET_GUID, ProviderHandler, Seen

REQUEST, RESPONSE, DATA, END, KEEPALIVE, FAILURE = range(1, 7)
CONTINUATION, TEXT, BINARY, CLOSE, PING = 0, 1, 2, 8, 9
MEGABYTE = b"0123456789 abcd\n" * 65536


@functools.cache
def trusting(authority):
    return ssl.create_default_context(cafile=authority)


def frame(kind, payload=b""):
    payload = payload if isinstance(payload, bytes) else json.dumps(payload).encode()
    return struct.pack(">BI", kind, len(payload)) + payload


class Stream:
    """One request with a guarded key. `status` is the provider's, or None if the node has sent `error`, an HTTP status and a text."""

    def __init__(self, address, authority, path, headers):
        self.connection = http.client.HTTPSConnection(urllib.parse.urlsplit(address).netloc, timeout=TIMEOUT_S, context=trusting(authority))
        self.connection.putrequest("POST", f"/v1/{path}")
        for name, value in {"Content-Type": "application/vnd.conclave.frames", "Transfer-Encoding": "chunked", **headers}.items():
            self.connection.putheader(name, value)
        self.connection.endheaders()
        self.socket = self.connection.sock
        self.status = self.error = self.trailers = None
        self.keepalives = 0
        self.unread = b""

    def send(self, frames):
        self.socket.sendall(b"%x\r\n%s\r\n" % (len(frames), frames))

    def end(self):
        self.send(frame(END))
        self.socket.sendall(b"0\r\n\r\n")

    def begin(self):
        self.response = self.connection.getresponse()
        if self.response.status != 200:
            self.error = self.response.status, self.response.read().decode()
        elif head := self.next_payload():
            head = json.loads(head)
            self.status, self.headers = head["status"], dict(head["headers"])
        return self

    def next_payload(self):
        """Returns None at the end of the body, or after an error."""
        while len(prefix := self.response.read(5)) == 5:
            kind, length = struct.unpack(">BI", prefix)
            payload = self.response.read(length)
            if kind == KEEPALIVE:
                self.keepalives += 1
                continue
            if kind == END:
                self.trailers = dict(json.loads(payload or "[]"))
            elif kind == FAILURE:
                self.error = json.loads(payload)["status"], payload.decode()
            return payload if kind in (RESPONSE, DATA) else None
        self.error = 0, "the body has no end"
        return None

    def body(self):
        whole = b"".join(iter(self.next_payload, None)) if self.status else b""
        self.close()
        return whole

    def read(self, count):
        while len(self.unread) < count:
            self.unread += self.next_payload()
        taken, self.unread = self.unread[:count], self.unread[count:]
        return taken

    def message(self):
        """Returns the opcode and the payload of a WebSocket's next message, and the payloads of the pings within it."""
        opcode, parts, pings = None, [], []
        while True:
            is_final, kind, payload = read_socket_frame(self.read)
            if kind == PING:
                pings.append(payload)
                continue
            opcode = opcode or kind
            parts.append(payload)
            if is_final:
                return opcode, b"".join(parts), pings

    def close(self):
        self.connection.close()


def socket_frame(opcode, payload, is_final=True, is_client=False):
    """A client's frame gets the mask 0, which changes nothing."""
    flag = 0x80 * is_client
    length = bytes([flag | len(payload)]) if len(payload) < 126 else struct.pack(">BQ", flag | 127, len(payload))
    return bytes([0x80 * is_final | opcode]) + length + bytes(4 * is_client) + payload


def read_socket_frame(read):
    first, second = read(2)
    length = second & 0x7F
    if length >= 126:
        length = int.from_bytes(read(2 if length == 126 else 8))
    read(4 * (second >> 7))
    return first >> 7, first & 0x0F, read(length)


class Showing(ProviderHandler):
    """`/v1/NAME` calls `show_NAME`. Each request is recorded with its body once that is complete."""

    def do_GET(self):
        seen = Seen(self.command, self.path, self.headers)
        seen.port = self.client_address[1]
        self.server.seen.append(seen)
        seen.body = None
        with contextlib.suppress(ValueError):
            seen.body = b"".join(self.chunks())
        if seen.body is None:
            self.close_connection = True
            self.server.closed.append(self.path)
            return
        name, _, self.query = self.path.removeprefix("/v1/").partition("?")
        getattr(self, f"show_{name}")(self.headers["Authorization"].encode())

    do_POST = do_PUT = do_HEAD = do_DELETE = do_GET

    def stream_of(self, chunks, *headers, trailer=b""):
        self.send_response(200)
        for name, value in (*headers, ("Transfer-Encoding", "chunked")):
            self.send_header(name, value)
        self.end_headers()
        for chunk in chunks:
            self.send_chunk(chunk)
        self.wfile.write(b"0\r\n%s\r\n" % trailer)

    def wait_for_close(self):
        self.close_connection = True
        with contextlib.suppress(OSError):
            self.rfile.read(1)
        self.server.closed.append(self.path)

    def show_plain(self, key):
        self.reply(key, int(self.query) if self.query.isdigit() else 200, [("X-Echo", key.decode()), (key.split()[1].decode(), "name"), ("Location", self.server.elsewhere)])

    def show_spellings(self, key):
        escaped = "".join(f"\\u{byte:04x}" for byte in key).encode()
        self.reply(b"\n\n".join([escaped, key.upper(), *(base64.encodebytes(b"x" * shift + key) for shift in range(3))]))

    def show_bytes(self, key):
        self.stream_of((bytes([byte]) for byte in key), ("Trailer", "X-Echo"), trailer=b"X-Echo: %s\r\n" % key)

    def show_gzip(self, key):
        packed = gzip.compress(bytes(5_000_000) + key[:30]) + gzip.compress(key[30:])
        self.reply(packed[:-6] if self.query == "cut" else packed, headers=[("Content-Encoding", "gzip")])

    def show_header(self, key):
        self.reply(zlib.compress(key), headers=[urllib.parse.unquote(self.query).split(": ")])

    def show_large(self, key):
        self.stream_of([*[MEGABYTE] * int(self.query), key])

    def show_endless(self, _):
        try:
            self.stream_of(iter(lambda: MEGABYTE, None))
        finally:
            self.server.closed.append(self.path)

    def show_events(self, _):
        """Sends each event only once the test has received the one before."""
        packer = zlib.compressobj(wbits=31)

        def events():
            for number in range(3):
                event = b"data: %d real-\n\n" % number
                yield packer.compress(event) + packer.flush(zlib.Z_SYNC_FLUSH) if self.query else event
                self.server.received.acquire()
            if self.query:
                yield packer.flush()

        self.stream_of(events(), ("Content-Encoding", self.query or "identity"))

    def show_open(self, _):
        self.begin_stream()
        self.wait_for_close()

    def show_silent(self, _):
        self.wait_for_close()

    def show_late(self, key):
        time.sleep(7)
        self.show_plain(key) if self.query == "answer" else self.show_dropped(key)

    def show_dropped(self, _):
        self.close_connection = True

    def show_broken(self, key):
        self.begin_stream()
        self.send_chunk(b"begun " + key[:-1])
        self.close_connection = True

    def show_socket(self, key):
        accept = base64.b64encode(hashlib.sha1(self.headers["Sec-WebSocket-Key"].encode() + WEBSOCKET_GUID, usedforsecurity=False).digest())
        extension = b"Sec-WebSocket-Extensions: permessage-deflate\r\n" * (self.query == "deflate")
        self.wfile.write(b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n%sSec-WebSocket-Accept: %s\r\n\r\n" % (extension, accept))
        self.close_connection = True
        with contextlib.suppress(ValueError):
            while (received := read_socket_frame(self.rfile.read))[1] != CLOSE:
                if received[2] == b"key":
                    parts = [socket_frame(TEXT, key[:20], False), socket_frame(PING, key), socket_frame(CONTINUATION, key[20:])]
                    for byte in b"".join(parts):
                        self.wfile.write(bytes([byte]))
                else:
                    self.wfile.write(socket_frame(*received[1:]))
            self.wfile.write(socket_frame(CLOSE, b"\x03\xe8" + key))
