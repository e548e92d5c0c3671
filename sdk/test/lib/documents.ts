// Extracts code blocks from the documentation.
import { readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { sdkManual } from '../../../scripts/docs/markdown.js';

const root = resolve(import.meta.dirname, '../../..');

/** Returns all code blocks in the language `kind`, padded with blank lines so that they keep their line numbers. */
export function blocks(path: string, kind: string): string {
  const text = path === 'docs/reference/sdk.md' ? sdkManual() : readFileSync(join(root, path), 'utf8');
  let found = '';
  for (const block of text.matchAll(new RegExp(`^\`\`\`${kind}\n([^]*?)^\`\`\``, 'gm'))) {
    const line = text.slice(0, block.index).split('\n').length;
    found += '\n'.repeat(line + 1 - found.split('\n').length) + block[1];
  }
  return found;
}
