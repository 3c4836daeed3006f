"""Discovers the API through both versions of gRPC reflection, as grpcurl does, calls a method and prints the responses.

    reflection.py CA_FILE TOKEN ADDRESS
"""

import sys

import grpc
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase


class Version:
    """Routes v1alpha reflection calls to another version of the service. The messages are identical."""

    def __init__(self, channel, version):
        self.channel, self.version = channel, version

    def stream_stream(self, method, *args, **kwargs):
        return self.channel.stream_stream(method.replace(".v1alpha.", f".{self.version}."), *args, **kwargs)


def main(ca, token, address):
    with open(ca, "rb") as file:
        credentials = grpc.composite_channel_credentials(
            grpc.ssl_channel_credentials(file.read()), grpc.access_token_call_credentials(token)
        )
    channel = grpc.secure_channel(address, credentials, (("grpc.ssl_target_name_override", "cluster.dolomedes"),))
    for version in ("v1alpha", "v1"):
        described = ProtoReflectionDescriptorDatabase(Version(channel, version))
        print(version, *sorted(described.get_services()))
        service = DescriptorPool(described).FindServiceByName("dolomedes.v1.Checkpoints")
        method = service.FindMethodByName("GetCheckpoint")
        asked, answered = GetMessageClass(method.input_type), GetMessageClass(method.output_type)
        call = channel.unary_unary(
            f"/{service.full_name}/{method.name}",
            request_serializer=asked.SerializeToString,
            response_deserializer=answered.FromString,
        )
        answer = call(asked(name="import"), timeout=30)
        print(version, answer.version, answer.value.decode())


main(*sys.argv[1:])
