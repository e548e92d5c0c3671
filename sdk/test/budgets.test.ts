// What each entry point costs a page: bundled alone, minified, gzip.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { before, test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { build } from 'esbuild';
import { makeTempDir } from '../../tests/it/lib/server.js';
import { buildPackages, type Package } from '../build.js';

/** Bytes, by what is imported; they may only become less. A new entry point needs a line. */
const budgets: Record<string, number> = {
  // The whole client is meant to have 14,000. Of what is above, 350 refuse values that JSON would make NULL, 150 keep
  // digits that it would round, 400 are transactions that wait for the program, 200 sort addresses, 650 go on at
  // another server and repeat there what had no answer, and 1,400 show a row that is being written as the query will
  // have it, in every watch, and rows that were kept on the device. 1,200 sign up, log in and out.
  '{ createClient } from @kalamdb/client': 20_400,
  '* from @kalamdb/client': 21_600,
  '* from @kalamdb/client/small': 10_150,
  // Half of it keeps what was refused, and rows for reading without a network.
  '* from @kalamdb/client/offline': 6_750,
  '* from @kalamdb/client/tabs': 2_000,
  '* from @kalamdb/client/wasm': 500,
  // Measured alone: a page that has the client has the conversion of values already.
  '* from @kalamdb/client/agents': 3_750,
  '* from @kalamdb/client/streams': 500,
  '* from @kalamdb/react': 3_000,
  '* from @kalamdb/react/agents': 600,
  // 300 of it renew leases, and wait for a server that is away.
  '* from @kalamdb/consumer': 4_300,
  '* from @kalamdb/orm': 5_000,
  '* from @kalamdb/kysely': 1_100,
};

let packages: Package[];
before(async () => {
  packages = await buildPackages(join(makeTempDir(), 'sdk'), { types: false });
});

function fileOf(entry: string, { name, path }: Package): string {
  const { exports } = JSON.parse(readFileSync(join(path, 'package.json'), 'utf8')) as
    { exports: Record<string, { import: { default: string } }> };
  return join(path, exports[`.${entry.slice(name.length)}`]!.import.default);
}

async function measure(what: string, from: Package): Promise<number> {
  const [names, entry] = what.split(' from ') as [string, string];
  const file = names === '*' ? `export * from '${entry}'` : `export ${names} from '${entry}'`;
  const { outputFiles } = await build({
    stdin: { contents: file, resolveDir: from.path },
    bundle: true,
    minify: true,
    write: false,
    format: 'esm',
    target: 'es2022',
    // Of the package itself, and of others nothing: an application has them once.
    alias: Object.fromEntries(from.entries.map((name) => [name, fileOf(name, from)]).reverse()),
    external: Object.keys(from.peers),
  });
  return gzipSync(outputFiles[0]!.contents, { level: 9 }).length;
}

test('every entry point is within its budget', async () => {
  const over: string[] = [];
  const entries = packages.filter((p) => p.name !== 'kalam-link').flatMap((p) => p.entries);
  for (const what of ['{ createClient } from @kalamdb/client', ...entries.map((entry) => `* from ${entry}`)]) {
    const from = packages.find((p) => p.entries.includes(what.split(' from ')[1]!))!;
    const [size, most] = [await measure(what, from), budgets[what] ?? 0];
    console.log(`${String(size).padStart(6)} of ${String(most).padStart(6)} bytes  ${what}`);
    if (size > most) {
      over.push(`${what}: ${size} bytes, may have ${most}`);
    }
  }
  assert.deepEqual(over, []);
});
