// Reads the start of a CSV file to detect its delimiter, its column names and their types.
export interface FileColumn {
  name: string;
  type: string;
}
export interface Sample {
  delimiter: string;
  columns: FileColumn[];
}

/** Number of bytes that are sampled for type detection. */
const SAMPLE_BYTES = 2 ** 20;

/** Patterns for type detection, narrowest type first. Digits with a leading zero, such as a phone number, are TEXT. */
const types: [string, RegExp][] = [
  ['BIGINT', /^-?(0|[1-9]\d{0,17})$/],
  ['DOUBLE', /^-?(?=[\d.]{1,16}$)(0|[1-9]\d*)(\.\d+)?$/],
  ['BOOLEAN', /^(true|false)$/i],
  ['DATE', /^\d{4}-\d\d-\d\d$/],
  ['TIMESTAMP', /^\d{4}-\d\d-\d\d([ T]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d(:?\d\d)?)?)?$/],
];

function* lines(text: string, delimiter: string): Generator<string[]> {
  const value = new RegExp(`(?:"((?:[^"]|"")*)"|([^${delimiter}\r\n]*))(${delimiter}|\r?\n|$)`, 'gy');
  let line: string[] = [];
  for (let found; value.lastIndex < text.length && (found = value.exec(text)); ) {
    line.push(found[1]?.replaceAll('""', '"') ?? found[2]!);
    if (found[3] !== delimiter) {
      yield line;
      line = [];
    }
  }
}

export async function sampleOf(file: Blob): Promise<Sample> {
  const text = (await file.slice(0, SAMPLE_BYTES).text()).replace(/^\ufeff/, '');
  const [first = ''] = text.split(/\r?\n/, 1);
  const delimiter = [',', ';', '\t'].sort((a, b) => first.split(b).length - first.split(a).length)[0]!;
  const [names = [], ...rows] = lines(text, delimiter);
  if (file.size > SAMPLE_BYTES) {
    rows.pop(); // the last sampled row may be incomplete
  }
  return {
    delimiter,
    columns: names.map((name, i) => {
      const values = rows.map((row) => row[i]).filter(Boolean) as string[];
      const fits = types.find(([, form]) => values.length > 0 && values.every((value) => form.test(value)));
      return { name, type: fits?.[0] ?? 'TEXT' };
    }),
  };
}

/** Converts a header such as "Order Date" to a column name such as `order_date`. */
export const plainName = (name: string) =>
  name
    .trim()
    .toLowerCase()
    .replace(/[^\p{L}\d]+/gu, '_')
    .replace(/^_+|_+$/g, '') || 'column';
