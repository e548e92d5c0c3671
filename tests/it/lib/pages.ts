// Runs the examples of a page in docs/operating. Each ```sql block runs in kalam and each ```sh block in a shell, as in
// scripts/test-pages.sh. A block must succeed, and must print the ```text block that follows it, if there is one.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { build, cleanEnv, type Server } from './server.js';

interface Block {
  kind: string;
  text: string;
  prints?: string;
}

function blocksOf(section: string): Block[] {
  const block = /^(<!-- not tried.*\n)?```(sql|sh)\n([^]*?)^```\n(?:\n?```text\n([^]*?)^```)?/gm;
  return [...section.matchAll(block)]
    .filter(([, notTried]) => !notTried)
    .map(([, , kind, text, prints]) => ({ kind, text, prints }));
}

export const readPage = (name: string) =>
  readFileSync(new URL(`../../../docs/operating/${name}.md`, import.meta.url), 'utf8');

export const sectionsOf = (page: string) =>
  page.split(/^## /m).map((text) => ({ heading: text.split('\n')[0], blocks: blocksOf(text) }));

/** Runs a block as root on the machine of `home`. `substitutions` maps text in the page to its value in the test. */
export function runBlock(home: Server, { kind, text, prints }: Block, substitutions = new Map<string, string>()): void {
  const input = [...substitutions].reduce((result, [theirs, ours]) => result.replaceAll(theirs, ours), text);
  const env = cleanEnv(home.dir, { PATH: `${build}:${process.env.PATH}`, KALAMDB_URL: home.url });
  const [command, ...args] = kind === 'sql' ? ['kalam'] : ['bash', '-eo', 'pipefail'];
  const { status, stdout, stderr } = spawnSync(command, args, { input, env, cwd: home.dir, encoding: 'utf8' });
  assert.equal(status, 0, `${input}${stdout}${stderr}`);
  if (prints) {
    const pattern = prints
      .trim()
      .replace(/[\\^$.*+?()[\]{}|]/g, '\\$&')
      .replaceAll('…', '[^]*');
    assert.match(stdout.trim(), new RegExp(`^${pattern}$`));
  }
}
