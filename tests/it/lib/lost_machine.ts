// Reads the statements of the procedure "A lost machine" from docs/operating/backups.md, so that tests run them as
// they are written.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';

export function lostMachineStatements(encrypted: boolean) {
  const page = readFileSync(new URL('../../../docs/operating/backups.md', import.meta.url), 'utf8');
  const section = /### A lost machine\n(.*?)\n###/s.exec(page)![1];
  const blocks = [...section.matchAll(/```\n(.*?);\n *```/gs)].map(([, text]) =>
    text.split(';\n').map((sql) => sql.trim()),
  );
  assert.equal(blocks.length, 6);
  const [[register], [list], plain, withKeyring, keyring, adoption] = blocks;
  const [verify, restore] = encrypted ? withKeyring : plain;
  return { register, list, verify, restore, adoption, takeOver: encrypted ? [...keyring, ...adoption] : adoption };
}
