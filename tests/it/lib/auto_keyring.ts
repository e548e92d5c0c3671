// Lets tests of backups run with KL_IT_ENCRYPT: sets a keyring before the first backup, and names it in restores.
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import type { Client } from './http.js';

const keyrings = new Map<string, string>(); // file name -> the first keyring that had this file
process.on('exit', () => keyrings.forEach((dir) => rmSync(dir, { recursive: true, force: true })));

/** Returns the keyring of a local backup, if withKeyring has set it. */
export function keyringOf(backup: string, cwd = '/'): string | undefined {
  const manifest = resolve(cwd, backup, 'backup.json');
  if (!existsSync(manifest)) return undefined;
  return keyrings.get(`${/"key": "(\w+)/.exec(readFileSync(manifest, 'utf8'))?.[1]}.keys`);
}

/** Sets a keyring if the statement needs one, and returns the statement to run. */
export async function withKeyring(client: Client, sql: string): Promise<string> {
  if (
    /\bBACKUP (DATABASE|USER|SCHEDULE)\b/.test(sql) &&
    client.user === 'root' &&
    (await client.value('SELECT count(master_key) > 0 AND count(keyring) = 0 FROM system.encryption'))
  ) {
    const dir = mkdtempSync(join(tmpdir(), 'kalamdb-keys-'));
    await client.ok(`ALTER ENCRYPTION SET KEYRING TO '${dir}'`);
    for (const name of readdirSync(dir)) keyrings.set(name, keyrings.get(name) ?? dir);
  }
  return sql.replace(/^RESTORE .* FROM '(\/[^']*)'( TO LATEST| TO TIMESTAMP '[^']*')?/, (start, path: string) => {
    const keyring = keyringOf(path);
    return keyring ? `${start} KEYRING '${keyring}'` : start;
  });
}
