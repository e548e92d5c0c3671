// Uploads and downloads files over plain HTTP, as a client without the SDK would.
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { readdirSync, readFileSync, statSync, existsSync } from 'node:fs';
import { join } from 'node:path';
import { assertBodyDescribed } from './described.js';
import type { Client, Reply } from './http.js';

export interface Reference {
  id: string;
  sub: string;
  name: string;
  size: number;
  mime: string;
  sha256: string;
}
export type Part = Blob | Buffer | string;

const blob = (part: Part) => (part instanceof Blob ? part : new Blob([part as BlobPart]));
export const sha256 = (bytes: Buffer | string) => createHash('sha256').update(bytes).digest('hex');

/**
 * Sends a statement with attached files as a multipart form. `files` maps each FILE() key to its content. A File object
 * also supplies its own name and content type.
 */
export async function upload(
  client: Client,
  sql: string,
  files: Record<string, Part>,
  params?: unknown[],
  headers: Record<string, string> = {},
): Promise<Reply> {
  const form = new FormData();
  form.set('sql', sql);
  if (params) {
    form.set('params', JSON.stringify(params));
  }
  for (const [key, part] of Object.entries(files)) {
    form.append(`file:${key}`, blob(part), part instanceof File ? part.name : key);
  }
  const reply = await fetch(`${client.url}/v1/api/sql`, {
    method: 'POST',
    headers: { authorization: `Bearer ${client.token}`, ...headers },
    body: form,
  });
  const json = JSON.parse(await reply.text());
  assertBodyDescribed('POST', '/v1/api/sql', reply.status, json);
  return { http: reply.status, headers: reply.headers, ...json };
}

export async function uploadOk(...args: Parameters<typeof upload>): Promise<Reply> {
  const reply = await upload(...args);
  assert.equal(reply.status, 'success', `${reply.http} ${JSON.stringify(reply.error)}\nstatement: ${args[1]}`);
  return reply;
}

export async function uploadFails(code: string, message: RegExp, ...args: Parameters<typeof upload>): Promise<void> {
  const reply = await upload(...args);
  assert.equal(reply.error?.code, code, `${reply.http} ${JSON.stringify(reply.error)}`);
  assert.match(reply.error!.message, message);
}

/** Runs a query that returns a single FILE value, and parses the file reference. */
export async function reference(client: Client, sql: string, params?: unknown[]): Promise<Reference> {
  return JSON.parse((await client.value(sql, params)) as string) as Reference;
}

export const storedName = ({ id, name }: Reference) => {
  const dot = name.lastIndexOf('.');
  const ending = dot < 0 || !/^[a-z0-9]{1,10}$/i.test(name.slice(dot + 1)) ? 'bin' : name.slice(dot + 1).toLowerCase();
  const base = (dot < 0 ? name : name.slice(0, dot)).split(/[/\\]/).pop()!;
  const slug = [
    ...base
      .toLowerCase()
      .replace(/[ _-]/g, '-')
      .replace(/[^a-z0-9-]/g, ''),
  ]
    .slice(0, 50)
    .join('')
    .replace(/-+/g, '-')
    .replace(/^-|-$/g, '');
  return slug ? `${id}-${slug}.${ending}` : `${id}.${ending}`;
};

export async function download(
  client: Client | null,
  url: string,
  table: string,
  ref: Pick<Reference, 'sub'> & { at: string },
  {
    headers = {},
    query = '',
    prefix = '/v1/files',
    method = 'GET',
  }: { headers?: Record<string, string>; query?: string; prefix?: string; method?: string } = {},
): Promise<Response> {
  const authorization: Record<string, string> = client ? { authorization: `Bearer ${client.token}` } : {};
  return await fetch(`${url}${prefix}/${table.replace('.', '/')}/${ref.sub}/${ref.at}${query}`, {
    method,
    headers: { ...authorization, ...headers },
  });
}

/** Returns the sorted relative paths of all files in a directory tree, or an empty array if it does not exist. */
export function filesBelow(dir: string): string[] {
  return existsSync(dir)
    ? (readdirSync(dir, { recursive: true }) as string[])
        .filter((path) => statSync(join(dir, path), { throwIfNoEntry: false })?.isFile())
        .sort()
    : [];
}

/**
 * Returns the files below `dir` for which `found` returns true. Skips the file that reserves disk space, which is large
 * and never written.
 */
export function filesWith(dir: string, found: (content: Buffer, path: string) => boolean): string[] {
  return filesBelow(dir).filter((path) => {
    try {
      return path !== 'rocksdb.reserve' && found(readFileSync(join(dir, path)), path);
    } catch {
      return false; // The file was deleted after it was listed.
    }
  });
}
