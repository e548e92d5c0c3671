// Reads the signatures of func.def, for the tests that call every function.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

// The tests group their sample values by these letters. Parameter types with the same letter get the same samples.
const LETTERS: Record<string, string> = {
  OPTIONAL: '|',
  REPEATED: '*',
  BOOLEAN: 'b',
  SMALLINT: 'S',
  INT: 'I',
  BIGINT: 'i',
  DECIMAL: 'D',
  NUMERIC: 'N',
  EXACT_NUMBER: 'N',
  FLOAT: 'f',
  DOUBLE: 'd',
  ANY_NUMBER: 'n',
  TEXT: 't',
  TYPED_TEXT: 't',
  KEY_LIST: 't',
  WEIGHT_LIST: 't',
  JSON: 'j',
  JSONB: 'j',
  TYPED_JSON: 'J',
  JSON_KEY: 'k',
  BYTES: 'y',
  TYPED_BYTES: 'B',
  INET: 'A',
  UUID: 'u',
  TIME: 'c',
  TIMESTAMPTZ: 's',
  ANY_TIMESTAMP: 's',
  INTERVAL: 'm',
  TSVECTOR: 'V',
  TSQUERY: 'q',
  TYPED_TSQUERY: 'Q',
  VECTOR: 'v',
  ANY_ARRAY: '[',
  ELEMENT: '.',
  ANY: 'a',
  ANY_ENUM: 'a',
};

/** Returns each overload of a function or operator that a statement can call. `args` has a letter per parameter. */
export function readFunctions(): { name: string; args: string; flags: string }[] {
  const text = readFileSync(join(import.meta.dirname, '../../../src/sql/func/func.def'), 'utf8');
  const entries = [...text.matchAll(/^F\("([^"]+)", (?:NO_ARGS|ARGS\(([^)]*)\)),\s+\w+,\s+([^,]+),/gm)];
  assert.equal(entries.length, text.match(/^F\(/gm)?.length, 'the format of func.def has changed');
  const letterOf = (type: string) => LETTERS[type] ?? assert.fail(`the parameter type ${type} has no samples`);
  return entries
    .filter(([, name]) => !name.startsWith(':'))
    .map(([, name, types = '', flags]) => ({
      name,
      args: (types.match(/\w+/g) ?? [])
        .map(letterOf)
        .join('')
        .replace(/^([^|]*)\*/, '$1|*'),
      flags,
    }));
}
