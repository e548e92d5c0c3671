// Builds the wheel of the Python SDK in a directory, and prints its path:
//
//     node sdk/python/wheel.mjs DIRECTORY
//
// It needs only Node, so that building the server does not require Python. The entries are sorted, uncompressed and
// have a fixed date, so the same sources always produce the same bytes.
import { createHash } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';

const read = (path) => readFileSync(join(import.meta.dirname, path));
const setting = (key) => JSON.parse(new RegExp(`^${key} = (.*)$`, 'm').exec(read('pyproject.toml'))[1]);
const lines = (...all) => Buffer.from(`${all.join('\n')}\n`);
const u16 = (...values) => Buffer.from(values.flatMap((n) => [n & 255, n >>> 8]));
const u32 = (...values) => u16(...values.flatMap((n) => [n & 0xffff, n >>> 16]));

/** Returns a ZIP archive of a map from ASCII paths to contents. */
function zip(files) {
  const [VERSION, UNIX, JANUARY_1980, MODE] = [20, 3 << 8, 33, 0o100644 << 16];
  let entries = Buffer.alloc(0);
  let index = Buffer.alloc(0);
  for (const [path, data] of files) {
    const name = Buffer.from(path);
    const header = [
      u16(VERSION, 0, 0, 0, JANUARY_1980),
      u32(crc32(data), data.length, data.length),
      u16(name.length, 0),
    ];
    const location = [u16(0, 0, 0), u32(MODE, entries.length)];
    index = Buffer.concat([index, u32(0x02014b50), u16(UNIX | VERSION), ...header, ...location, name]);
    entries = Buffer.concat([entries, u32(0x04034b50), ...header, name, data]);
  }
  const end = [u32(0x06054b50), u16(0, 0, files.size, files.size), u32(index.length, entries.length), u16(0)];
  return Buffer.concat([entries, index, ...end]);
}

const [, , directory] = process.argv;
if (!directory) {
  console.error('usage: node wheel.mjs DIRECTORY');
  process.exit(2);
}
const release = `${setting('name')}-${setting('version')}`;
const info = `${release}.dist-info`;
const files = new Map(
  readdirSync(join(import.meta.dirname, 'kalamdb'), { recursive: true })
    .filter((name) => /\.(py|sql|typed)$/.test(name))
    .sort()
    .map((name) => [`kalamdb/${name}`, read(`kalamdb/${name}`)]),
);
files.set(`${info}/licenses/LICENSE`, read('../../LICENSE'));
files.set(
  `${info}/METADATA`,
  lines(
    'Metadata-Version: 2.4',
    `Name: ${setting('name')}`,
    `Version: ${setting('version')}`,
    `Summary: ${setting('description')}`,
    `License-Expression: ${setting('license')}`,
    'License-File: LICENSE',
    'Classifier: Private :: Do Not Upload', // PyPI rejects the wheel, whose name there is not this project's
    ...setting('classifiers').map((classifier) => `Classifier: ${classifier}`),
    `Requires-Python: ${setting('requires-python')}`,
    ...setting('dependencies').map((requirement) => `Requires-Dist: ${requirement}`),
    'Provides-Extra: langgraph',
    ...setting('langgraph').map((requirement) => `Requires-Dist: ${requirement}; extra == "langgraph"`),
  ),
);
files.set(
  `${info}/WHEEL`,
  lines('Wheel-Version: 1.0', 'Generator: kalamdb', 'Root-Is-Purelib: true', 'Tag: py3-none-any'),
);
const record = [...files].map(
  ([path, data]) => `${path},sha256=${createHash('sha256').update(data).digest('base64url')},${data.length}`,
);
files.set(`${info}/RECORD`, lines(...record, `${info}/RECORD,,`));

const wheel = join(directory, `${release}-py3-none-any.whl`);
mkdirSync(directory, { recursive: true });
writeFileSync(wheel, zip(files));
console.log(wheel);
