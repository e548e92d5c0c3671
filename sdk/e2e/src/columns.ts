// Encrypts and decrypts the columns that the application lists. The plaintext of a cell is
// `["namespace.table.column", { primary key }, value]`, which binds the value to its column and row.
//
// Decryption never rejects. A cell that cannot be decrypted is replaced by its `KalamError`, which the client converts
// to undefined and to the row's `$locked` and `$error`.
import { KalamCellValue, KalamError, type Column, type KeysHost, type Row, type RowWrite } from '@kalamdb/client';
import { decrypt, encrypt, invalidCell, locked, random, toHex, type DataKey } from './cell.js';
import type { Vault } from './vault.js';

export interface EncryptedTable {
  /** The columns of type ENCRYPTED. */
  columns: readonly string[];
  /** The columns of the primary key. The default is `['id']`. */
  primaryKey?: readonly string[];
}

export interface Table extends Required<EncryptedTable> {
  /** The `namespace.table`. This and the names of the columns are in lowercase. */
  name: string;
}

export type Plaintext = [column: string, primaryKey: Record<string, string>, value: unknown];
export type Columns = ReturnType<typeof createColumns>;

/** Matches the tokens of a statement: a comment, a string, a qualified name or keyword, or any other character. */
const TOKEN = /--.*|\/\*[^]*?\*\/|'[^']*'|(?:"[^"]*"|[\p{L}\d_$.])+|\S/gu;
const UUID = /^([\da-f]{8})([\da-f]{4})([\da-f]{4})([\da-f]{4})([\da-f]{12})$/;

/** The server ignores the case of ASCII letters in names, even in quoted ones. */
const fold = (name: string) => name.replace(/[A-Z]/g, (letter) => letter.toLowerCase());
const foldNames = (row: Row): Row =>
  Object.fromEntries(Object.entries(row).map(([name, value]) => [fold(name), value]));

export const isEncrypted = (table: Table | undefined, column: string) => !!table?.columns.includes(fold(column));
/** Returns the names of the row's encrypted columns that are not NULL. */
const encryptedNames = (table: Table, row: Row) =>
  Object.keys(row).filter((name) => isEncrypted(table, name) && row[name] != null);

/** Returns the table of a statement's result, or undefined if the statement has several tables outside parentheses. */
function onlyTable(sql: string): string | undefined {
  const tables: string[] = [];
  let depth = 0;
  let previous = '';
  let isInFrom = false;
  for (const token of sql.match(TOKEN) ?? []) {
    const word = token.toLowerCase();
    depth += Number(word === '(') - Number(word === ')');
    if (depth > 0 || /^(--|\/\*)/.test(word)) {
      continue;
    }
    if (/^(from|join|into|update|using|;)$/.test(previous) || (isInFrom && previous === ',')) {
      tables.push(token);
      isInFrom = true;
    } else if (/^(where|group|order|set|values|select|returning|window)$/.test(word)) {
      isInFrom = false;
    }
    // No table follows IS DISTINCT FROM, FOR UPDATE or DO UPDATE.
    previous = /^(distinct|for|do)$/.test(previous) ? '' : word;
  }
  return tables.length === 1 ? tables[0] : undefined;
}

/** Returns a key value as a string that is equal for all spellings of a UUID. */
function keyText(value: unknown): string {
  return UUID.exec(String(value).toLowerCase().replace(/[-{}]/g, ''))?.slice(1).join('-') ?? String(value);
}

/** Returns true if `stored` is the server's form of a key value that the client has written. */
function isSameKey(written: string, stored: unknown, type?: Column['data_type']): boolean {
  const isEqual = written === keyText(stored);
  if (isEqual || type === 'Text') {
    return isEqual;
  }
  if (/^\d{4}-\d\d-\d\d/.test(written)) {
    const time = (value: unknown) => KalamCellValue.from(value, type).asDate()?.getTime() ?? NaN;
    return time(written) === time(stored);
  }
  return /^\s*[+-]?\d+\s*$/.test(written) && String(BigInt(written)) === String(stored);
}

function uuidV7(): string {
  const bytes = random(10);
  bytes[0] = 0x70 | (bytes[0]! & 0x0f);
  bytes[2] = 0x80 | (bytes[2]! & 0x3f);
  return keyText(Date.now().toString(16).padStart(12, '0') + toHex(bytes));
}

const unwrap = (value: unknown): unknown => (value instanceof KalamCellValue ? value.toJson() : value);

/** Returns the primary key of a row as it is stored in a cell. Throws if a part is missing. */
function primaryKeyOf(table: Table, row: Row): Plaintext[1] {
  return Object.fromEntries(
    table.primaryKey.map((name) => {
      const value = unwrap(foldNames(row)[name]);
      if (typeof value !== 'string' && typeof value !== 'bigint' && !Number.isSafeInteger(value)) {
        throw new KalamError(
          'INVALID_INPUT',
          `an encrypted write to ${table.name} requires a string or an integer for the key column "${name}"`,
        );
      }
      return [name, keyText(value)];
    }),
  );
}

/** Decrypts a cell of the result column `name`. If the table is known, verifies the cell's column and row. */
async function openCell(
  key: DataKey | undefined,
  cell: unknown,
  name: string,
  row: Row,
  table?: Table,
  schema?: readonly Column[],
) {
  try {
    const [column, primaryKey, value] = await decrypt<Plaintext>(key, cell);
    const written = foldNames(primaryKey);
    const differs = (part: string) =>
      table!.primaryKey.includes(fold(part)) &&
      !isSameKey(written[fold(part)] as string, row[part], schema?.find((one) => one.name === part)?.data_type);
    if (table && isEncrypted(table, name) && fold(column) !== `${table.name}.${fold(name)}`) {
      return invalidCell(`in ${table.name}.${name} belongs to the column ${column}`);
    }
    if (table && fold(column).startsWith(`${table.name}.`) && Object.keys(row).some(differs)) {
      return invalidCell(`in ${column} belongs to a different row`);
    }
    return value;
  } catch (error) {
    return error instanceof KalamError ? error : invalidCell('has an unknown format');
  }
}

export function createColumns(list: Record<string, EncryptedTable>, host: KeysHost, vault: Vault) {
  const nameOf = (table: string) => fold([host.namespace ?? 'default', ...host.tableParts(table)].slice(-2).join('.'));
  const tables = new Map<string, Table>();
  for (const [table, { columns, primaryKey = ['id'], ...rest }] of Object.entries(list)) {
    if (!columns?.length || !primaryKey.length || Object.keys(rest).length > 0) {
      throw new TypeError(`createKeys accepts only non-empty \`columns\` and \`primaryKey\` for ${table}`);
    }
    tables.set(nameOf(table), { name: nameOf(table), columns: columns.map(fold), primaryKey: primaryKey.map(fold) });
  }

  function find(name = ''): Table | undefined {
    try {
      return tables.get(nameOf(name));
    } catch {
      return undefined; // not a table name
    }
  }

  /** Encrypts one value of `row`. NULL, and a cell that was sealed for this column and row, remain unchanged. */
  async function seal(table: Table, column: string, row: Row, input: unknown): Promise<string | null> {
    // The value is serialized before anything else is awaited, because the caller may modify it afterwards.
    const given = typeof (input as PromiseLike<unknown>)?.then === 'function' ? await input : input;
    const value = unwrap(given);
    if (value === undefined || value instanceof Error || (given instanceof KalamCellValue && given.isUnreadable)) {
      throw new KalamError('INVALID_INPUT', `the value for ${table.name}.${column} is not a JSON value`);
    }
    if (value === null) {
      return null;
    }
    const primaryKey = primaryKeyOf(table, row);
    const json = host.encode([`${table.name}.${fold(column)}`, primaryKey, value]);
    const key = await vault.current();
    if (!key || key.isObsolete) {
      throw locked();
    }
    if (typeof value !== 'string' || !value.startsWith(`\\x01${key.id}`)) {
      return encrypt(key, json);
    }
    const opened = await openCell(key, value, column, primaryKey, table);
    if (opened instanceof KalamError) {
      throw opened;
    }
    return value;
  }

  return {
    find,
    seal,

    /** Adds a generated primary key to an insert that needs one. Throws if an update would change the primary key. */
    withPrimaryKey(table: Table, write: RowWrite): RowWrite {
      const { kind } = write;
      const values = foldNames(write.values);
      const keys = foldNames(write.keys);
      const [first, second] = table.primaryKey;
      if (kind === 'insert' && !second && values[first!] === undefined && encryptedNames(table, values).length > 0) {
        return { ...write, values: { ...write.values, [first!]: uuidV7() } };
      }
      const changes = (name: string) => name in values && keyText(values[name]) !== keyText(keys[name]);
      if (kind === 'update' && table.primaryKey.some(changes)) {
        throw new KalamError('INVALID_INPUT', `cannot change the primary key of the encrypted table ${table.name}`);
      }
      return write;
    },

    /** Returns the values of a write, with the promise of a cell for each encrypted column. */
    sealValues(table: Table, { values, keys }: RowWrite): Row {
      const sealed = { ...values };
      for (const column of encryptedNames(table, values)) {
        const cell = seal(table, column, { ...values, ...keys }, values[column]);
        cell.catch(() => undefined); // the request reports the error, but may first wait for earlier requests
        sealed[column] = cell;
      }
      return sealed;
    },

    /** Decrypts a whole or partial row of a table. */
    async openRow(table: Table, row: Row): Promise<Row> {
      const key = await vault.current();
      const opened = { ...row };
      for (const name of encryptedNames(table, row)) {
        opened[name] = await openCell(key, row[name], name, row, table);
      }
      return opened;
    },

    /**
     * Returns a function that decrypts rows of a statement's result, or undefined if no column is encrypted. A listed
     * column is decrypted whatever type the server reports, so that the server cannot substitute plaintext.
     */
    reader(sql: string, schema: readonly Column[]) {
      const table = find(onlyTable(sql));
      const encrypted = [...schema.entries()].filter(
        ([, { name, data_type }]) => data_type === 'Encrypted' || isEncrypted(table, name),
      );
      if (encrypted.length === 0) {
        return undefined;
      }
      return async <R extends Row | unknown[]>(rows: R[]): Promise<R[]> => {
        const key = await vault.current();
        return Promise.all(
          rows.map(async (row) => {
            const isArray = Array.isArray(row);
            const named = isArray ? Object.fromEntries(schema.map(({ name }, i) => [name, row[i]])) : (row as Row);
            const opened = (isArray ? [...row] : { ...row }) as Row;
            for (const [i, { name }] of encrypted) {
              const at = isArray ? i : name;
              if (opened[at] != null) {
                opened[at] = await openCell(key, opened[at], name, named, table, schema);
              }
            }
            return opened as R;
          }),
        );
      };
    },
  };
}
