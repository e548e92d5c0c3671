// Converts the locale definition i18n_ctype on standard input to the lookup tables of src/base/text/letters.c.
// scripts/setup.sh runs it, and verifies the hash of its output.
import { readFileSync } from 'node:fs';

const CODE_POINTS = 0x110000;
const BLOCK_SIZE = 256;
const CLASSES = 'alpha blank cntrl digit graph lower print punct space upper xdigit combining'.split(' ');

const lines = readFileSync(0, 'utf8').replaceAll('/\n', '').split('\n');

/** Returns the ranges of a class or the pairs of a mapping. A single code point is returned as a range. */
function pairsOf(name: string): number[][] {
  const line = lines.find((text) => text.startsWith(`${name} `) || text.startsWith(`class "${name}";`))!;
  return [...line.matchAll(/<U(\w+)>(?:(?:\.\.|,)<U(\w+)>)?/g)].map(([, first, second]) =>
    [first, second ?? first].map((digits) => Number.parseInt(digits, 16)),
  );
}

/** Returns the position of a C initializer in a table without duplicates, and adds it if it is new. */
function intern(table: Map<string, number>, initializer: string): number {
  if (!table.has(initializer)) {
    table.set(initializer, table.size);
  }
  return table.get(initializer)!;
}

const classes = Array.from({ length: CODE_POINTS }, () => '0');
for (const name of CLASSES) {
  const term = ` | KL_LETTER_${name.toUpperCase()}`;
  for (const [first, last] of pairsOf(name)) {
    for (let code = first; code <= last; code++) {
      classes[code] += term;
    }
  }
}
const [toLower, toUpper] = ['tolower', 'toupper'].map(
  (name) => new Map(pairsOf(name).map(([from, to]) => [from, to - from])),
);

const properties = new Map<string, number>();
const positions = classes.map((mask, code) =>
  intern(properties, `{${mask}, ${toLower.get(code) ?? 0}, ${toUpper.get(code) ?? 0}}`),
);
const blocks = new Map<string, number>();
const blockNumbers = Array.from({ length: CODE_POINTS / BLOCK_SIZE }, (_, i) =>
  intern(blocks, `{${positions.slice(i * BLOCK_SIZE, (i + 1) * BLOCK_SIZE)}}`),
);

console.log(`static const struct properties properties[] = {\n${[...properties.keys()].join(',\n')}};`);
console.log(`static const uint8_t blocks[][${BLOCK_SIZE}] = {\n${[...blocks.keys()].join(',\n')}};`);
console.log(`static const uint8_t block_numbers[] = {${blockNumbers}};`);
