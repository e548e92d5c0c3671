// Checks the properties of module descriptors that the server cannot verify at startup, because it has no list of the
// reserved ids or of the descriptors that were left out.
import assert from 'node:assert/strict';
import { readFileSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';

const src = fileURLToPath(new URL('../../../src', import.meta.url));
const read = (path: string) => readFileSync(join(src, path), 'utf8');
const find = (text: string, pattern: RegExp) => [...text.matchAll(pattern)].map((m) => m[1]).sort();
const descriptors = readdirSync(src, { recursive: true, encoding: 'utf8' })
  .filter((path) => path.endsWith('.c'))
  .flatMap((path) => find(read(path), /^const struct kl__module ([^;]*);/gm))
  .join('\n');

test('every reserved id has exactly one owner', () => {
  const ids = find(read('catalog/catalog.h'), /#define (KL_\w+_ID) 0xE/g);
  assert.ok(ids.length > 0);
  assert.deepEqual(find(descriptors, /\.id = (KL_[A-Z]\w*_ID)\b/g), ids);
});

test('every descriptor is listed once', () => {
  assert.deepEqual(find(read('engine/modules.c'), /&(kl__\w+_module)/g), find(descriptors, /^(kl__\w+) =/gm));
});
