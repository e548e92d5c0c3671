// Reads a keyring and encrypted objects with node:crypto, independently of the server's code.
import { createDecipheriv, hkdfSync } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

/** Decrypts an object that consists of one chunk. Throws if the key is wrong. */
export function decrypt(key: Buffer, object: Buffer): Buffer {
  const derived = Buffer.from(hkdfSync('sha256', key, object.subarray(17, 49), object.subarray(0, 16), 32));
  const nonce = Buffer.concat([object.subarray(49, 56), Buffer.of(0, 0, 0, 0, 1)]);
  const cipher = createDecipheriv('aes-256-gcm', derived, nonce).setAuthTag(object.subarray(-16));
  return Buffer.concat([cipher.update(object.subarray(56, -16)), cipher.final()]);
}

/** Returns the names of a keyring's files. */
export const keyringFiles = (dir: string): string[] => readdirSync(dir).filter((name) => !name.startsWith('.')).sort();

/** Returns the keys that are not destroyed, by "page/slot". `master` has the form "hex:DIGITS". */
export function readKeyring(dir: string, master: string): Map<string, Buffer> {
  const names = keyringFiles(dir), read = (name: string) => readFileSync(join(dir, name));
  const root = decrypt(Buffer.from(master.slice(4), 'hex'), read(names.find((name) => name.endsWith('.root'))!));
  const keys = new Map<string, Buffer>();
  for (const name of names.filter((file) => file.endsWith('.keys'))) {
    const page = decrypt(root, read(name));
    for (let slot = 0; slot < 1024; slot++) {
      const key = page.subarray(32 * slot, 32 * slot + 32);
      if (key.some((byte) => byte !== 0)) keys.set(`${name.slice(0, 16)}/${slot}`, key);
    }
  }
  return keys;
}
