// Tests that the SDK and the examples need only the packages that `scripts/setup.sh sdk` installs. The other tests
// cannot detect a missing package, because they run with all of them. The templates have their own packages.
import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { test } from 'node:test';

const root = resolve(import.meta.dirname, '../..');
const read = (path: string) => readFileSync(join(root, path), 'utf8');
const list = (dir: string, pattern: RegExp) =>
  readdirSync(join(root, dir), { recursive: true, encoding: 'utf8' })
    .filter((file) => pattern.test(file))
    .map((file) => join(dir, file));

test('the SDK and the examples import no package that only the tests install', () => {
  const { dependencies } = JSON.parse(read('scripts/sdk/package.json')) as { dependencies: object };
  // The build only transpiles the files that tsconfig.json excludes, so the application can supply their imports.
  const { exclude } = JSON.parse(read('tsconfig.json')) as { exclude: string[] };
  const isPeer = (file: string, name: string) =>
    exclude.includes(file) && name in JSON.parse(read(file.replace(/src\/.*/, 'package.json'))).peerDependencies;
  for (const file of [
    ...list('examples', /^(?!(assistant-(python|typescript)|common|team-chat)\/).*\.tsx?$/),
    ...list('sdk', /^(?!test\/).*\.tsx?$/),
  ]) {
    for (const [, name] of read(file).matchAll(/ from '(?!@kalamdb)((?:@[\w-]+\/)?[\w-]+)['/]/g)) {
      assert.ok(name in dependencies || (file.startsWith('sdk/') && isPeer(file, name)), `${file} imports ${name}`);
    }
  }
});

test('every example starts through the script that installs the pinned tools', () => {
  for (const file of list('examples', /start\.sh$/)) {
    assert.match(read(file), /examples\/run\.sh/, file);
  }
});

test("the repository's package.json describes the client, because npm installs it for a Git URL", () => {
  const [own, client] = ['package.json', 'sdk/client/package.json'].map((file) => JSON.parse(read(file)));
  for (const field of ['name', 'version', 'engines', 'dependencies']) {
    assert.deepEqual(own[field], client[field], field);
  }
  assert.deepEqual(Object.keys(own.exports), [...Object.keys(client.exports), './package.json']);
});
