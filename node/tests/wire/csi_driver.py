"""Plays the Secrets Store CSI driver, with just enough of Protocol Buffers."""

import json
from typing import Any

import grpc
from basics import check


def connect(socket: object) -> grpc.Channel:
    return grpc.insecure_channel(f"unix:{socket}", options=[("grpc.default_authority", "localhost"), ("grpc.max_reconnect_backoff_ms", 1000)])


def text_field(number: int, text: str) -> bytes:
    data, length = text.encode(), b""
    size = len(data)
    while size > 0x7F:
        length, size = length + bytes([size & 0x7F | 0x80]), size >> 7
    return bytes([number << 3 | 2]) + length + bytes([size]) + data


def fields(data: bytes) -> list[tuple[int, Any]]:
    def number() -> int:
        nonlocal at
        value, shift = 0, 0
        while True:
            value, shift, at = value | (data[at] & 0x7F) << shift, shift + 7, at + 1
            if data[at - 1] < 0x80:
                return value

    at, found = 0, []
    while at < len(data):
        tag = number()
        if tag & 7 == 0:
            found.append((tag >> 3, number()))
        else:
            size = number()
            found.append((tag >> 3, data[at:at + size]))
            at += size
    return found


def pod_attributes(namespace: str, account: str, name: str, uid: str) -> dict[str, str]:
    given = {"pod.namespace": namespace, "serviceAccount.name": account, "pod.name": name, "pod.uid": uid}
    return {f"csi.storage.k8s.io/{key}": value for key, value in given.items()}


def call_mount(channel: grpc.Channel, attributes: dict[str, str]) -> dict[str, tuple[int, str]] | grpc.RpcError:
    """The files by their paths, with mode and content."""
    asked = text_field(1, json.dumps(attributes)) + text_field(3, "/target") + text_field(4, "420")
    try:
        answer = fields(channel.unary_unary("/v1alpha1.CSIDriverProvider/Mount")(asked, timeout=60))
    except grpc.RpcError as error:
        return error
    files = [dict(fields(value)) for number, value in answer if number == 3]
    check(len([number for number, _ in answer if number == 1]) == len(files), "each file has a version")
    return {file[1].decode(): (file[2], file[3].decode()) for file in files}
