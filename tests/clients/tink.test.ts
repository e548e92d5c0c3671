// Compares the format of encrypted objects with Tink from PyPI.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { test } from 'node:test';
import { build } from '../it/lib/server.js';
import { installed, missing, root } from './example.js';

test("Tink decrypts our objects, and we decrypt Tink's, at all chunk boundaries", { skip: missing('tink') }, () => {
  const output = execFileSync(
    installed('tink', 'bin/python'),
    [join(root, 'tests/clients/tink_objects.py'), join(build, 'tests/cipher-filter')],
    { encoding: 'utf8' },
  );
  assert.equal(output.trim().split('\n').length, 22);
});
