// Reads a keyring and encrypted objects with node:crypto, independently of the server's code.
import { createCipheriv, createDecipheriv, createHash, createHmac, hkdfSync } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

const derive = (key: Buffer, object: Buffer) =>
  Buffer.from(hkdfSync('sha256', key, object.subarray(17, 49), object.subarray(0, 16), 32));

/** Decrypts an object of any form but a log. Throws if the key is wrong. */
export function decrypt(key: Buffer, object: Buffer): Buffer {
  const derived = derive(key, object);
  const chunkBytes = object[4] === 1 ? 4096 : 65536;
  const parts = [],
    nonce = Buffer.concat([object.subarray(49, 56)], 12);
  for (let i = 0, at = 56; at < object.length; i++) {
    const chunk = object.subarray(at, 16 + chunkBytes * (i + 1));
    at += chunk.length;
    nonce.writeUInt32BE(i, 7);
    nonce[11] = Number(at === object.length);
    const cipher = createDecipheriv('aes-256-gcm', derived, nonce).setAuthTag(chunk.subarray(-16));
    parts.push(cipher.update(chunk.subarray(0, -16)), cipher.final());
  }
  return Buffer.concat(parts);
}

/** Returns the "page/slot" in an object's header. */
export const keyIdOf = (object: Buffer): string => `${object.toString('hex', 8, 16)}/${object.readUInt16BE(6)}`;

/** Returns the objects in a file of a backup or its log, which is one object or a sequence of blocks. */
export function objectsOf(file: Buffer): Buffer[] {
  if (file.toString('latin1', 0, 4) === 'KLS1') return [file];
  const objects = [];
  for (let at = 0; at < file.length; at += 4 + file.readUInt32LE(at)) {
    objects.push(file.subarray(at + 4, at + 4 + file.readUInt32LE(at)));
  }
  return objects;
}

/** Returns the names of a keyring's files. */
export const keyringFiles = (dir: string): string[] =>
  readdirSync(dir)
    .filter((name) => !name.startsWith('.'))
    .sort();

/** Returns the keys that are not destroyed, by "page/slot". `master` has the form "hex:DIGITS". */
export function readKeyring(dir: string, master: string): Map<string, Buffer> {
  const names = keyringFiles(dir),
    read = (name: string) => readFileSync(join(dir, name));
  const root = decrypt(Buffer.from(master.slice(4), 'hex'), read(names.find((name) => name.endsWith('.root'))!));
  const keys = new Map<string, Buffer>();
  for (const name of names.filter((file) => file.endsWith('.keys'))) {
    const page = decrypt(root, read(name));
    for (let slot = 0; slot < 1024; slot++) {
      const key = page.subarray(32 * slot, 32 * slot + 32);
      if (key.some((byte) => byte !== 0 && byte !== 0xff)) keys.set(`${name.slice(0, 16)}/${slot}`, key);
    }
  }
  return keys;
}

/** Joins consecutive files of an encrypted backup log into one. Reuses a salt, which only a test may do. */
export function joinLogFiles(files: Buffer[], keys: Map<string, Buffer>): Buffer {
  const seals = files.map((file) => objectsOf(file).at(-1)!),
    last = seals.at(-1)!,
    key = keys.get(keyIdOf(last))!;
  const blocks = Buffer.concat(files.map((file) => file.subarray(0, -4 - last.length)));
  const text = Buffer.concat([
    decrypt(key, seals[0]!).subarray(0, 16),
    decrypt(key, last).subarray(16, 32),
    createHash('sha256').update(blocks).digest(),
  ]);
  const nonce = Buffer.concat([last.subarray(49, 56), Buffer.of(0, 0, 0, 0, 1)]);
  const cipher = createCipheriv('aes-256-gcm', derive(key, last), nonce);
  return Buffer.concat([
    blocks,
    files.at(-1)!.subarray(-4 - last.length, 56 - last.length),
    cipher.update(text),
    cipher.update(createHmac('sha256', key).update(text).digest()),
    cipher.final(),
    cipher.getAuthTag(),
  ]);
}
