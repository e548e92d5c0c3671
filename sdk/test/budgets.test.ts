// Checks the size that each entry point adds to a page when it is bundled alone, minified and compressed with gzip.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { before, test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { build } from 'esbuild';
import { makeTempDir } from '../../tests/it/lib/server.js';
import { buildPackages, type Package } from '../build.js';

/** Maximum size in bytes for each import. Budgets may only be lowered. Every new entry point needs an entry. */
const budgets: Record<string, number> = {
  // The target for the full client is 14,000 bytes. The excess is due to: rejecting values that JSON would turn into
  // NULL (350), preserving digits that JSON would round (150), interactive transactions (400), sorting IP addresses
  // (200), failover with retries (650), optimistic rows in every watch and rows cached in the browser (1,400), and
  // sign-up, login and logout (1,300). The hooks for encrypted columns add about 300, and sharded clusters 750.
  '{ createClient } from @kalamdb/client': 21_700,
  '* from @kalamdb/client': 22_850,
  '* from @kalamdb/client/small': 11_600,
  // Half of this size is for storing rejected writes and for caching rows for offline reads.
  '* from @kalamdb/client/offline': 6_900,
  '* from @kalamdb/client/tabs': 2_000,
  '* from @kalamdb/client/wasm': 500,
  // This is the size in isolation. It includes the value conversion code, which the client also contains.
  '* from @kalamdb/client/agents': 3_800,
  '* from @kalamdb/client/streams': 1_100,
  '* from @kalamdb/react': 3_000,
  '* from @kalamdb/react/agents': 600,
  // Renewing leases and waiting for an unavailable server account for 300 bytes.
  '* from @kalamdb/consumer': 4_300,
  '* from @kalamdb/orm': 5_000,
  // Recovering from restores, deleted documents and rejected writes accounts for 450 bytes.
  '* from @kalamdb/yjs': 3_850,
  // Matching names and keys as the server does, and protecting the key from loss, account for 450 bytes.
  '* from @kalamdb/e2e': 6_450,
  '* from @kalamdb/e2e/worker': 400,
  '* from @kalamdb/kysely': 1_100,
};

let packages: Package[];
before(async () => {
  packages = await buildPackages(join(makeTempDir(), 'sdk'), { types: false });
});

function fileOf(entry: string, { name, path }: Package): string {
  const { exports } = JSON.parse(readFileSync(join(path, 'package.json'), 'utf8')) as {
    exports: Record<string, { import: { default: string } }>;
  };
  return join(path, exports[`.${entry.slice(name.length)}`]!.import.default);
}

async function measure(spec: string, from: Package): Promise<number> {
  const [names, entry] = spec.split(' from ') as [string, string];
  const file = names === '*' ? `export * from '${entry}'` : `export ${names} from '${entry}'`;
  const { outputFiles } = await build({
    stdin: { contents: file, resolveDir: from.path },
    bundle: true,
    minify: true,
    write: false,
    format: 'esm',
    target: 'es2022',
    // Bundle only the package's own code. Peer dependencies are external, because an application includes them once.
    alias: Object.fromEntries(from.entries.map((name) => [name, fileOf(name, from)]).reverse()),
    external: Object.keys(from.peers),
  });
  return gzipSync(outputFiles[0]!.contents, { level: 9 }).length;
}

test('every entry point is within its budget', async () => {
  const over: string[] = [];
  const entries = packages
    .filter((p) => p.name !== 'kalam-link')
    .flatMap((p) => p.entries)
    .filter((entry) => entry !== '@kalamdb/client/testing'); // It runs only in Node, so no page includes it.
  for (const spec of ['{ createClient } from @kalamdb/client', ...entries.map((entry) => `* from ${entry}`)]) {
    const from = packages.find((p) => p.entries.includes(spec.split(' from ')[1]!))!;
    const [size, budget] = [await measure(spec, from), budgets[spec] ?? 0];
    console.log(`${String(size).padStart(6)} of ${String(budget).padStart(6)} bytes  ${spec}`);
    if (size > budget) {
      over.push(`${spec}: ${size} bytes, but the budget is ${budget}`);
    }
  }
  assert.deepEqual(over, []);
});
