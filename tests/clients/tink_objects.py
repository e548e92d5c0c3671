"""Encrypts and decrypts KalamDB's objects with Tink. As a program, compares Tink with the given cipher-filter."""
import io
import os
import struct
import subprocess
import sys

import tink
from tink import secret_key_access, streaming_aead
from tink.proto import aes_gcm_hkdf_streaming_pb2, common_pb2, tink_pb2

CHUNK_BYTES = {1: 4096, 3: 65536}
streaming_aead.register()


def primitive(key, form):
    params = dict(ciphertext_segment_size=CHUNK_BYTES[form], derived_key_size=32, hkdf_hash_type=common_pb2.SHA256)
    data = dict(
        type_url="type.googleapis.com/google.crypto.tink.AesGcmHkdfStreamingKey",
        value=aes_gcm_hkdf_streaming_pb2.AesGcmHkdfStreamingKey(params=params, key_value=key).SerializeToString(),
        key_material_type=tink_pb2.KeyData.SYMMETRIC,
    )
    entry = dict(key_data=data, status=tink_pb2.ENABLED, key_id=1, output_prefix_type=tink_pb2.RAW)
    keyset = tink_pb2.Keyset(primary_key_id=1, key=[entry]).SerializeToString()
    return tink.proto_keyset_format.parse(keyset, secret_key_access.TOKEN).primitive(streaming_aead.StreamingAead)


def decrypt(key, data):
    """Returns the plaintext of an object. Raises tink.TinkError if the key is wrong."""
    with primitive(key, data[4]).new_decrypting_stream(io.BytesIO(data[16:]), data[:16]) as stream:
        return stream.read()


class OpenBuffer(io.BytesIO):
    def close(self):
        """Keeps the contents readable after Tink has closed its output."""


def encrypt(key, form, page, slot, plain):
    label, out = struct.pack(">4sBBHQ", b"KLS1", form, 0, slot, page), OpenBuffer()
    with primitive(key, form).new_encrypting_stream(out, label) as stream:
        stream.write(plain)
    return label + out.getvalue()


def compare(program):
    for form, chunk in CHUNK_BYTES.items():
        for size in [0, 1] + [n * (chunk - 16) - 40 + delta for n in (1, 2, 3) for delta in (-1, 0, 1)]:
            key, plain = os.urandom(32), os.urandom(size)
            ours = subprocess.check_output([program, "encrypt", str(form), key.hex()], input=plain)
            theirs = encrypt(key, form, 0x0102030405060708, 0x090A, plain)
            assert decrypt(key, ours) == plain
            assert subprocess.check_output([program, "decrypt", str(form), key.hex()], input=theirs) == plain
            assert len(ours) == len(theirs)
            print("form", form, "size", size)


if __name__ == "__main__":
    compare(sys.argv[1])
