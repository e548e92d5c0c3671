// Checks the size that the client adds to a page when it is bundled alone, minified and compressed with gzip.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { before, test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { build } from 'esbuild';
import { makeTempDir } from '../../tests/it/lib/server.js';
import { buildPackages, type Package } from '../build.js';

/** Limits in bytes. They are generous, because they should only detect accidents such as a bundled dependency. */
const limits = { '@kalamdb/client': 32_000, '@kalamdb/client/small': 17_000 };

let packages: Package[];
before(async () => {
  packages = await buildPackages(join(makeTempDir(), 'sdk'), { types: false });
});

function fileOf(entry: string, { name, path }: Package): string {
  const { exports } = JSON.parse(readFileSync(join(path, 'package.json'), 'utf8')) as {
    exports: Record<string, { default: string }>;
  };
  return join(path, exports[`.${entry.slice(name.length)}`]!.default);
}

for (const [entry, limit] of Object.entries(limits)) {
  test(`${entry} is within its size limit`, async (t) => {
    const { outputFiles } = await build({
      entryPoints: [fileOf(entry, packages.find(({ entries }) => entries.includes(entry))!)],
      bundle: true,
      minify: true,
      write: false,
      format: 'esm',
      target: 'es2022',
    });
    const size = gzipSync(outputFiles[0]!.contents, { level: 9 }).length;
    t.diagnostic(`${size} bytes`);
    assert.ok(size <= limit, `${size} bytes exceed the limit of ${limit}`);
  });
}
