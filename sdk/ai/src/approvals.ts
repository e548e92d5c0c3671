// Prepares a call's arguments for the user's approval. A manipulated model chooses them, and may try to hide a part.

/** Characters that have no glyph, or that reorder others. Tabs and line feeds are visible as space. */
const INVISIBLE = /[\p{Default_Ignorable_Code_Point}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]|[^\P{Cc}\t\n]/gu;

/** Replaces each invisible character with an escape such as `\u{fe0f}`. */
export const reveal = (text: string) => text.replace(INVISIBLE, (one) => `\\u{${one.codePointAt(0)!.toString(16)}}`);

export interface Field {
  /** The path of the value, such as `recipients[0].name`. It is empty if the whole input is one value. */
  label: string;
  /** A string as it is, or the JSON of any other value. */
  value: string;
}

/** Deeper values are shown as JSON, because each label repeats its whole path. */
const MAX_DEPTH = 4;

/** Returns true if a string would look like another value or like less text, unless it is shown as JSON. */
const needsQuotes = (text: string) => /^$|^[\s"[{]|\s$|\n\s*\n\s*\n|^(true|false|null)$/.test(text);

function labelOf(parent: string, key: string, isIndex: boolean): string {
  if (isIndex) {
    return `${parent}[${key}]`;
  }
  if (!/^[\p{L}\p{N}_-]+$/u.test(key)) {
    return `${parent}[${JSON.stringify(key)}]`;
  }
  return parent ? `${parent}.${key}` : key;
}

function flatten(value: unknown, label: string, depth: number): Field[] {
  const members = value !== null && typeof value === 'object' ? Object.entries(value) : [];
  if (members.length > 0 && depth < MAX_DEPTH) {
    return members.flatMap(([key, member]) => flatten(member, labelOf(label, key, Array.isArray(value)), depth + 1));
  }
  const text = typeof value === 'string' && !needsQuotes(value) ? value : JSON.stringify(value ?? null);
  return [{ label: reveal(label), value: reveal(text) }];
}

/** Returns a field for each value in a JSON value, including null and empty ones, with its invisible characters revealed. */
export const fieldsOf = (input: unknown): Field[] => (JSON.stringify(input) === '{}' ? [] : flatten(input, '', 0));
