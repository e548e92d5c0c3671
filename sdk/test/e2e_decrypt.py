"""Decrypts a slot with age and a cell with cryptography, and prints the plaintext. Arguments: SLOT_FILE SECRET CELL"""
import json
import os
import pty
import sys

from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

slot, secret, digits = sys.argv[1:]

# age reads a passphrase only from a terminal.
pid, terminal = pty.fork()
if pid == 0:
    os.execvp("age", ["age", "--decrypt", "--output", slot + ".json", slot])
prompt = os.read(terminal, 1000)
os.write(terminal, secret.encode() + b"\n")
assert os.waitpid(pid, 0)[1] == 0, prompt
with open(slot + ".json") as file:
    key = bytes.fromhex(json.load(file)["key"])

cell = bytes.fromhex(digits)
assert cell[:17] == b"\x01" + HKDF(SHA256(), 16, None, b"kalamdb e2e key id").derive(key)
print(AESGCM(key).decrypt(cell[17:29], cell[29:], cell[:17]).decode())
