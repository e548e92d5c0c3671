// Generates files in the browser and saves them as downloads.

export function save(name: string, type: string, content: BlobPart): void {
  const href = URL.createObjectURL(new Blob([content], { type }));
  Object.assign(document.createElement('a'), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

/** Formats a CSV field. NULL becomes an empty field, and an empty string becomes `""`. */
const cell = (text: string | null) =>
  text !== null && /[",\r\n]|^$/.test(text) ? `"${text.replaceAll('"', '""')}"` : (text ?? '');

export const toCsv = (lines: readonly (string | null)[][]) =>
  lines.map((line) => `${line.map(cell).join()}\r\n`).join('');

/** Prevents CSV injection. Prefixes a string with an apostrophe if a spreadsheet would interpret it as a formula. */
export const escapeFormula = (text: string | null) =>
  text && /^[=+@\t\r-]/.test(text) && !/^[+-]?[\d.]+(e[+-]?\d+)?$/i.test(text) ? `'${text}` : text;

/** Downloads rows as a CSV file with a header line. */
export function saveCsv<T extends object>(name: string, rows: readonly T[]): void {
  const toText = (value: unknown) => (value instanceof Date ? value.toISOString() : (value ?? null) && String(value));
  const lines = rows.map((row) => Object.values(row).map((value) => escapeFormula(toText(value))));
  save(`${name}.csv`, 'text/csv', toCsv([Object.keys(rows[0] ?? {}), ...lines]));
}
