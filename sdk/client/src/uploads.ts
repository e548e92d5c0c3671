// Builds the body of an SQL request that may have files, and converts files for the offline queue.
//
// A `Blob` in a single-row write is uploaded if its column has the type FILE, and is a BYTES parameter otherwise. The
// types are looked up when the write is sent, because it may have been made offline. The same lookup distinguishes a
// `NativeFile` from a JSON value with the same keys.
import { KalamError } from './errors.js';
import { encode, withParams } from './http.js';
import type { SqlRequest, SqlResponse } from './messages.js';
import { namesOf, quote, quoteTable, valuesOf } from './statements.js';
import { withDeadline } from './storage.js';
import { toBytes } from './values/convert.js';
import type { RowWrite } from './writes.js';

/** A file in the offline queue. It is a copy, because the original may be changed or deleted before it is sent. */
export interface StoredFile {
  /** The content in base64, because device storage may hold only JSON. */
  readonly $kalamFile: string;
  readonly name?: string;
  readonly type: string;
  readonly size: number;
}

/** A file on the device, in React Native. The offline queue stores only this reference, not the content. */
export interface NativeFile {
  /** The location of the file, such as a `file://` URI. */
  readonly uri: string;
  readonly name: string;
  /** The media type, such as `image/jpeg`. */
  readonly type: string;
}

export type Upload = StoredFile | NativeFile | (Blob & { readonly name?: string });

/** The files of a request: the entries that its `FILE('name')` calls refer to, or the values of its row. */
export interface WithFiles {
  readonly files?: Readonly<Record<string, Upload | Uint8Array>>;
  readonly row?: RowWrite;
}

const READ_DEADLINE_MS = 60_000;
const CHUNK_BYTES = 3 << 12; // a multiple of 3, so that the base64 of the chunks can be joined

/** The value must be known to be binary, because a JSON value can have the same keys. */
export const isStoredFile = (value: unknown): value is StoredFile =>
  typeof (value as StoredFile)?.$kalamFile === 'string';

/** Returns false outside React Native, so that untrusted JSON cannot make a backend read a file or a URL. */
const isNativeFile = (value: unknown): value is NativeFile =>
  ['uri', 'name', 'type'].every((key) => typeof (value as Record<string, unknown>)?.[key] === 'string') &&
  'getParts' in FormData.prototype;

const isOriginal = (value: unknown) => value instanceof Blob || isNativeFile(value);

export const isUpload = (value: unknown): value is Upload => isOriginal(value) || isStoredFile(value);

/** Returns the size of a file in bytes, or 0 for a `NativeFile`. */
export const sizeOfFile = (file: Upload | Uint8Array): number =>
  (file as Blob).size ?? (file as Uint8Array).byteLength ?? 0;

/** Returns the columns of a row whose values are files. `params` starts with those values. */
export const fileColumnsOf = (row?: RowWrite, params: readonly unknown[] = valuesOf(row?.values)) =>
  namesOf(row?.values).filter((name, i) => isOriginal(params[i]) || row!.fileColumns?.includes(name));

/** Returns a copy of a queued row in which some values are replaced. */
export function withValues(row: RowWrite, changes: Pick<RowWrite, 'values' | 'fileColumns'>): RowWrite {
  const values = { ...row.values, ...changes.values };
  const retained = row.fileColumns?.filter((name) => isStoredFile(values[name])) ?? [];
  return { ...row, values, fileColumns: [...retained, ...(changes.fileColumns ?? [])] };
}

/** Returns the total size of the files of these requests. */
export const sizeOfFiles = (requests: readonly WithFiles[]) =>
  requests
    .flatMap(({ files = {}, row }) => [
      ...Object.values(files),
      ...fileColumnsOf(row).map((name) => row!.values[name] as Upload),
    ])
    .reduce((sum, file) => sum + sizeOfFile(file), 0);

export async function toStoredFile(file: Upload | Uint8Array): Promise<StoredFile | NativeFile> {
  if (isStoredFile(file) || isNativeFile(file)) {
    return file;
  }
  const bytes = new Uint8Array(await new Response(file as Blob).arrayBuffer());
  let base64 = '';
  for (let at = 0; at < bytes.length; at += CHUNK_BYTES) {
    base64 += btoa(String.fromCharCode.apply(null, bytes.subarray(at, at + CHUNK_BYTES) as never));
  }
  const { name, type = '' } = file as File;
  return { $kalamFile: base64, name, type, size: bytes.length };
}

const contentOf = (file: unknown) => (isStoredFile(file) ? toBytes(file.$kalamFile) : file);

/**
 * Reads a file, and returns its part of a form. Throws `INVALID_INPUT` if it is unreadable, which React Native would
 * report as a network error during the upload. A read that hangs also fails, because later queued writes wait for it.
 */
async function toNativePart({ uri, name, type }: NativeFile): Promise<Blob> {
  const reading = fetch(uri).then((response) => (response.ok ? response.arrayBuffer() : Promise.reject()));
  const content = await withDeadline(reading, READ_DEADLINE_MS).catch((cause) => {
    throw new KalamError('INVALID_INPUT', `cannot read the file ${uri}`, { cause });
  });
  // React Native passes the part's own properties to native code, which reads `uri`. Expo's fetch calls `bytes`.
  const forExpo = { size: content.byteLength, bytes: () => new Uint8Array(content) };
  return Object.assign(Object.create(forExpo), { uri, name, type });
}

/**
 * Returns the name of a file's field. React Native and Expo percent-encode a file name in `filename`, which the server
 * does not decode. They do not escape the name of a field, so it can add `filename*`, which the server prefers.
 */
function fieldOf(name: string, fileName = name): string {
  const encoded = 'getParts' in FormData.prototype ? encodeURIComponent(fileName) : fileName;
  return encoded === fileName ? `file:${name}` : `file:${name}"; filename*="UTF-8''${encoded}`;
}

async function toForm(request: SqlRequest, files: object): Promise<FormData> {
  const { sql, params = [], namespace_id, reason, json_strings } = request;
  const form = new FormData();
  for (const [name, value] of Object.entries({ sql, params: encode(params), namespace_id, reason, json_strings })) {
    if (value) {
      form.append(name, String(value));
    }
  }
  for (const [name, file] of Object.entries(files as Record<string, Upload>)) {
    const field = fieldOf(name, file.name);
    if (isNativeFile(file)) {
      form.append(field, await toNativePart(file));
    } else if ('set' in (form as object)) {
      form.set(field, new Blob([contentOf(file) as Blob], { type: file.type }), file.name ?? name);
    } else {
      throw new KalamError('UNSUPPORTED', 'this platform can upload only { uri, name, type }', { status: 400 });
    }
  }
  return form;
}

/** Returns the JSON or the form to send. `query` runs a statement as the writing user. */
export async function toBody(
  request: SqlRequest,
  { files, row }: WithFiles,
  query: (request: SqlRequest) => Promise<SqlResponse>,
): Promise<SqlRequest | FormData> {
  // The first parameters of a single-row write are its column values.
  const { sql = '', params = [], namespace_id } = request;
  const columns = namesOf(row?.values);
  const candidates = fileColumnsOf(row, params);
  if (candidates.length === 0) {
    const json = await withParams(request);
    return files ? toForm(json, files) : json;
  }

  const lookup = { sql: `SELECT ${candidates.map(quote)} FROM ${quoteTable(row!.table)} LIMIT 0`, namespace_id };
  const schema = await query(lookup).then(
    ({ results: [result] }) => (result && 'schema' in result ? result.schema : []),
    (error: KalamError) => {
      if (error.sqlstate !== '42501') {
        throw error;
      }
      // An unlisted write is sent as an upload. As bytes, it could fail for its size or type instead.
      return /allowed statement/.test(error.message) ? candidates.map((name) => ({ name, data_type: 'File' })) : [];
    },
  );
  const uploads: Record<string, unknown> = {};
  const others: unknown[] = [];
  const marks = params.map((value, i) => {
    const type = schema.find(({ name }) => name === columns[i])?.data_type;
    if (type === 'File') {
      uploads[`file${i + 1}`] = value;
      return `FILE('file${i + 1}')`;
    }
    return `$${others.push(candidates.includes(columns[i]) ? contentOf(value) : value)}`;
  });
  const text = sql.replace(/"[^"]*"|\$(\d+)/g, (token, n?: string) => (n ? marks[Number(n) - 1] : token));
  const json = await withParams({ ...request, sql: text, params: others });
  return others.length < params.length ? toForm(json, uploads) : json;
}
