"""gRPC for the dataclasses of `messages`. Encoding and transport are those of untyped libraries."""

from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, fields, is_dataclass
from functools import cache, partial
from importlib import import_module
from types import UnionType
from typing import Any, get_args, get_origin, get_type_hints

grpc = import_module("grpc")
descriptors = import_module("google.protobuf.descriptor_pb2")
POOL = import_module("google.protobuf.descriptor_pool").Default()
FACTORY = import_module("google.protobuf.message_factory").MessageFactory(POOL)
SCALARS = {str: "TYPE_STRING", int: "TYPE_INT64", bool: "TYPE_BOOL"}
# A call that hangs keeps its thread.
MAX_CALLS = 128

# Takes the message that its parameter `request` is annotated with, and returns a message.
Method = Callable[[Any], object]
# Runs a method, given its name, its request and a test of whether the caller still waits. Bytes are sent as they are.
Interceptor = Callable[[str, Method, Any, Callable[[], bool]], object]


class Status(Exception):
    """Ends a call with the gRPC status code of this name."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


@cache
def message_class(kind: Any) -> Any:
    """What protoc would generate for a dataclass."""
    file = descriptors.FileDescriptorProto(name=kind.__name__, syntax="proto3")
    message = file.message_type.add(name=kind.__name__)
    for field in fields(kind):
        hint, number = get_args(field.type)
        element = next(iter(get_args(hint)), hint)
        label = "LABEL_REPEATED" if get_origin(hint) in (list, dict) else "LABEL_OPTIONAL"
        declare = partial(message.field.add, name=field.name, number=number, label=label)
        if get_origin(hint) is dict:
            name = f"{field.name.title().replace('_', '')}Entry"
            entry = message.nested_type.add(name=name, options={"map_entry": True})
            entry.field.add(name="key", number=1, type="TYPE_STRING")
            entry.field.add(name="value", number=2, type="TYPE_STRING")
            declare(type="TYPE_MESSAGE", type_name=name)
        elif element in SCALARS:
            declare(type=SCALARS[element])
        else:
            file.dependency.append(message_class(element).DESCRIPTOR.file.name)
            declare(type="TYPE_MESSAGE", type_name=element.__name__)
    POOL.AddSerializedFile(file.SerializeToString())
    return FACTORY.GetPrototype(POOL.FindMessageTypeByName(kind.__name__))


def from_message(kind: Any, message: Any) -> Any:
    def value(name: str, hint: Any) -> Any:
        if isinstance(hint, UnionType):
            return value(name, get_args(hint)[0]) if message.HasField(name) else None
        return from_message(hint, getattr(message, name)) if is_dataclass(hint) else hint(getattr(message, name))

    return kind(*(value(field.name, get_args(field.type)[0]) for field in fields(kind)))


def serve(socket: str, services: Mapping[str, Mapping[str, Method]], interceptor: Interceptor) -> None:
    """Serves methods, by the names of their services and their own, until the process ends."""

    def handler(name: str, method: Method) -> Any:
        hints = get_type_hints(method)
        request_class, response_class = message_class(hints["request"]), message_class(hints["return"])

        def handle(message: Any, context: Any) -> Any:
            try:
                response: Any = interceptor(name, method, from_message(hints["request"], message), context.is_active)
            except Status as status:
                context.abort(grpc.StatusCode[status.code], str(status))
            return response if isinstance(response, bytes) else response_class(**asdict(response)).SerializeToString()

        return grpc.unary_unary_rpc_method_handler(handle, request_class.FromString)

    handlers = [
        grpc.method_handlers_generic_handler(service, {name: handler(name, one) for name, one in methods.items()})
        for service, methods in services.items()
    ]
    server = grpc.server(ThreadPoolExecutor(MAX_CALLS), handlers)
    server.add_insecure_port(f"unix:{socket}")
    server.start()
    server.wait_for_termination()


def await_server(socket: str) -> None:
    options = [(f"grpc.{name}_reconnect_backoff_ms", 100) for name in ("initial", "max")]
    with grpc.insecure_channel(f"unix:{socket}", options) as channel:
        grpc.channel_ready_future(channel).result()
