// Starts local object stores and returns the settings that CREATE STORAGE needs: s3rver for S3, Azurite for Azure Blob,
// and gcs.ts for Google Cloud Storage.
//
// s3rver does not verify version 4 signatures, so a proxy in front of it verifies them with aws4, an implementation
// that is independent of the server's. The proxies of both emulators also apply the rules of store_rules.ts.
import assert from 'node:assert/strict';
import aws4 from 'aws4';
import { spawn, type ChildProcess } from 'node:child_process';
import { createHash, createHmac } from 'node:crypto';
import { createServer } from 'node:http';
import { connect } from 'node:net';
import { dirname, join, resolve } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import { Gcs } from './gcs.js';
import type { Versions } from './object_versions.js';
import { freePort, listen } from './ports.js';
import { eventually } from './random.js';
import { makeTempDir } from './server.js';
import { AzureRules, S3Rules, storeError, type StoreReply, type StoreRequest } from './store_rules.js';

export interface ObjectStore {
  type: 's3' | 'gcs' | 'azure';
  bucket: string;
  credentials: Record<string, string>;
  secret: string; // secret part of the credentials, which must never appear in any output
  wrong: Record<string, string>; // credentials that the store rejects
  wrongSecret: string;
  config: Record<string, unknown>;
  objects(below: string): Promise<string[]>; // returns the sorted keys of the objects with the prefix `below`
  stop(): Promise<void>;
}

export type VersionedStore = ObjectStore & { versions: Versions };

/** The configuration of a server that can register buckets. */
export const withBuckets = { 'storage.credentials_secret': 'a-secret-of-at-least-32-bytes-for-tests' };

/** Returns the statement that registers a bucket, or a prefix in it, as the storage `id`. */
export const createStorage = (
  id: string,
  store: Pick<ObjectStore, 'type' | 'bucket' | 'credentials' | 'config'>,
  prefix = id,
): string =>
  `CREATE STORAGE ${id} TYPE ${store.type} BUCKET '${store.bucket}/${prefix}'
   CREDENTIALS '${JSON.stringify(store.credentials)}' CONFIG '${JSON.stringify(store.config)}'`;

const modules = resolve(dirname(fileURLToPath(import.meta.url)), '../../../node_modules');
const children = new Set<ChildProcess>();
process.on('exit', () => children.forEach((child) => child.kill('SIGKILL')));

// Starts a Node program and waits until it listens on `port`. Returns a function that stops it.
async function run(args: string[], port: number): Promise<() => Promise<void>> {
  const child = spawn(process.execPath, args, { stdio: 'ignore', cwd: makeTempDir() });
  child.unref(); // Lets the test process exit even if a failed test never stops the child.
  children.add(child);
  const gone = new Promise<void>((done) => child.once('exit', () => done()));
  const failure = `${args.join(' ')} does not listen on port ${port}`;
  await eventually(async () => {
    const isOpen = await new Promise<boolean>((done) => {
      const socket = connect(port, '127.0.0.1', () => done(true)).on('error', () => done(false));
      socket.on('connect', () => socket.destroy());
    });
    assert.ok(isOpen || child.exitCode !== null, failure);
  });
  assert.equal(child.exitCode, null, failure);
  return async () => {
    child.ref();
    child.kill('SIGKILL');
    await gone;
    children.delete(child);
  };
}

// Serves requests on a local port. Returns its origin, and a function that closes it.
async function serve(handle: (request: StoreRequest) => Promise<StoreReply> | StoreReply) {
  const server = createServer((request, response) => {
    const { method, url, headers } = request;
    buffer(request)
      .then((body) => handle({ method: method!, url: url!, headers, body }))
      .then((reply) => response.writeHead(reply.status, reply.headers).end(reply.body))
      .catch(() => response.destroy());
  });
  return {
    origin: `http://127.0.0.1:${await listen(server)}`,
    async close(): Promise<void> {
      server.closeAllConnections();
      await new Promise((done) => server.close(done));
    },
  };
}

// ---- S3 ----

const s3 = { accessKeyId: 'AKTESTTESTTEST', secretAccessKey: 'se/cret+KEY=of-s3' };
const region = 'eu-central-1';

function isSigned(request: StoreRequest): boolean {
  const names = /SignedHeaders=([^,]+)/.exec(request.headers.authorization ?? '')?.[1].split(';') ?? [];
  const headers = Object.fromEntries(names.map((name) => [name, String(request.headers[name])]));
  const expected = aws4.sign(
    { method: request.method, host: request.headers.host, path: request.url, headers, service: 's3', region },
    s3,
  );
  const sum = createHash('sha256').update(request.body).digest('hex');
  return (
    request.headers['x-amz-content-sha256'] === sum && expected.headers?.Authorization === request.headers.authorization
  );
}

const tagged = (xml: string, tag: string) =>
  [...xml.matchAll(new RegExp(`<${tag}>([^<]*)</${tag}>`, 'g'))].map((m) => m[1]!).sort();

// Returns the sorted keys with the prefix `below`. Reads only the first page of the listing.
async function listS3(endpoint: string, bucket: string, at: string, keys: typeof s3, below: string): Promise<string[]> {
  const url = new URL(endpoint);
  const path = `${url.pathname.replace(/\/$/, '')}/${bucket}?list-type=2&prefix=${encodeURIComponent(below)}`;
  const { headers } = aws4.sign({ host: url.host, path, service: 's3', region: at }, keys);
  const reply = await fetch(url.origin + path, { headers: headers as Record<string, string> });
  if (reply.status !== 200) {
    throw new Error(`could not list objects: ${reply.status} ${await reply.text()}`);
  }
  return tagged(await reply.text(), 'Key');
}

// Returns the external S3 store that the KALAMDB_TEST_STORAGE_* variables specify, as in tests/unit/object_store,
// or undefined if there is none.
export function namedS3(): ObjectStore | undefined {
  const {
    KALAMDB_TEST_STORAGE_TYPE: type,
    KALAMDB_TEST_STORAGE_BASE: bucket,
    KALAMDB_TEST_STORAGE_CREDENTIALS: texts,
    KALAMDB_TEST_STORAGE_CONFIG: config,
  } = process.env;
  if (type !== 's3' || !bucket || !texts) {
    return undefined;
  }
  const credentials = JSON.parse(texts) as Record<string, string>;
  const parsed = JSON.parse(config || '{}') as Record<string, unknown>;
  const at = String(parsed.region ?? 'us-east-1');
  const keys = { accessKeyId: credentials.access_key_id!, secretAccessKey: credentials.secret_access_key! };
  const [name, ...folders] = bucket.split('/').filter((part) => part !== '');
  parsed.endpoint ??= `https://s3.${at}.amazonaws.com`;
  return {
    type,
    bucket,
    credentials,
    secret: keys.secretAccessKey,
    wrong: { ...credentials, secret_access_key: 'another-secret' },
    wrongSecret: 'another-secret',
    config: parsed,
    objects: async (below) => {
      const before = folders.map((folder) => `${folder}/`).join('');
      return (await listS3(String(parsed.endpoint), name!, at, keys, before + below)).map((key) =>
        key.slice(before.length),
      );
    },
    stop: () => Promise.resolve(),
  };
}

export async function startS3({ hasConditions = true } = {}): Promise<VersionedStore> {
  const port = await freePort();
  const bucket = 'archive-bucket';
  const program = join(modules, 's3rver/bin/s3rver.js');
  // s3rver encrypts its page tokens with a cipher that OpenSSL 3 has only in its legacy provider.
  const stop = await run(
    [
      '--openssl-legacy-provider',
      program,
      '-d',
      makeTempDir(),
      '-a',
      '127.0.0.1',
      '-p',
      `${port}`,
      '--configure-bucket',
      bucket,
    ],
    port,
  );
  const rules = new S3Rules(port, hasConditions);
  const front = await serve((request) => {
    const { authorization: _, ...headers } = request.headers;
    return isSigned(request)
      ? rules.serve({ ...request, headers })
      : storeError(403, 'SignatureDoesNotMatch', 'The request signature does not match.');
  });
  const endpoint = front.origin;
  return {
    type: 's3',
    bucket,
    credentials: { access_key_id: s3.accessKeyId, secret_access_key: s3.secretAccessKey },
    secret: s3.secretAccessKey,
    wrong: { access_key_id: s3.accessKeyId, secret_access_key: 'another-secret' },
    wrongSecret: 'another-secret',
    config: { endpoint, region },
    objects: (below) => listS3(endpoint, bucket, region, s3, below),
    versions: rules.versions,
    async stop() {
      await front.close();
      await stop();
    },
  };
}

// ---- Azure ----

// Azurite's default account. The key is published in Azurite's documentation.
const account = 'devstoreaccount1';
const accountKey = 'Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==';
const hmac = (text: string) => createHmac('sha256', Buffer.from(accountKey, 'base64')).update(text).digest('base64');

async function createContainer(endpoint: string, container: string): Promise<void> {
  const headers = { 'x-ms-date': new Date().toUTCString(), 'x-ms-version': '2021-08-06' };
  const named = Object.entries(headers).map(([name, value]) => `${name}:${value}\n`);
  const text = `PUT${'\n'.repeat(12)}${named.join('')}/${account}/${account}/${container}\nrestype:container`;
  const reply = await fetch(`${endpoint}/${container}?restype=container`, {
    method: 'PUT',
    headers: { ...headers, authorization: `SharedKey ${account}:${hmac(text)}` },
  });
  if (reply.status !== 201) {
    throw new Error(`could not create an Azurite container: ${reply.status} ${await reply.text()}`);
  }
}

// Returns a shared access signature that grants full access to the account for one day.
export function azureSas(): string {
  const until = new Date(Date.now() + 86_400_000).toISOString().replace(/\.\d+/, '');
  const version = '2021-08-06';
  const text = [account, 'rwdlac', 'b', 'sco', '', until, '', 'https,http', version, '', ''].join('\n');
  return new URLSearchParams({
    sv: version,
    ss: 'b',
    srt: 'sco',
    sp: 'rwdlac',
    se: until,
    spr: 'https,http',
    sig: hmac(text),
  }).toString();
}

export async function startAzure({ isHierarchical = false } = {}): Promise<VersionedStore> {
  const port = await freePort();
  const bucket = 'archive-container';
  const program = join(modules, 'azurite/dist/src/blob/main.js');
  const stop = await run(
    [program, '--blobPort', `${port}`, '--location', makeTempDir(), '--silent', '--disableTelemetry'],
    port,
  );
  const rules = new AzureRules(port, azureSas(), isHierarchical);
  const front = await serve((request) => rules.serve(request));
  const endpoint = `${front.origin}/${account}`;
  const wrongSecret = Buffer.from('another key').toString('base64');
  await createContainer(endpoint, bucket);
  return {
    type: 'azure',
    bucket,
    credentials: { account_name: account, access_key: accountKey },
    secret: accountKey,
    wrong: { account_name: account, access_key: wrongSecret },
    wrongSecret,
    config: { endpoint },
    objects: async (below) => {
      const query = new URLSearchParams({ restype: 'container', comp: 'list', prefix: below });
      return tagged(await (await fetch(`${endpoint}/${bucket}?${query}&${azureSas()}`)).text(), 'Name');
    },
    versions: rules.versions,
    async stop() {
      await front.close();
      await stop();
    },
  };
}

// ---- Google ----

export async function startGcs(): Promise<VersionedStore & { gcs: Gcs }> {
  const gcs = await Gcs.start();
  const other = await Gcs.start();
  const wrong = { ...gcs.account, private_key: other.account.private_key };
  await other.stop();
  return {
    type: 'gcs',
    bucket: gcs.bucket,
    credentials: gcs.account,
    secret: gcs.account.private_key.split('\n')[3],
    wrong,
    wrongSecret: wrong.private_key.split('\n')[3],
    config: { endpoint: gcs.url },
    objects: (below) => Promise.resolve([...gcs.objects.keys()].filter((key) => key.startsWith(below)).sort()),
    gcs,
    versions: gcs.versions,
    stop: () => gcs.stop(),
  };
}
