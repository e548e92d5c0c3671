// Erases users whose files are in SeaweedFS, an S3 server with versioning and access policies.
import aws4 from 'aws4';
import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { flush } from '../it/lib/cold.js';
import { outstandingAfterErasure } from '../it/lib/erasure.js';
import { uploadOk } from '../it/lib/files.js';
import type { Client } from '../it/lib/http.js';
import { createStorage, withBuckets } from '../it/lib/objectstores.js';
import { freePort } from '../it/lib/ports.js';
import { eventually } from '../it/lib/random.js';
import { makeTempDir, Server } from '../it/lib/server.js';
import { installed, missing } from './example.js';

const BUCKET = 'archive';
const secretOf = (key: string) => `secret-of-${key}`;
const credentialsOf = (key: string) => ({ access_key_id: key, secret_access_key: secretOf(key) });

const access = {
  identities: Object.entries({ admin: ['Admin'], limited: ['Read', 'Write', 'List'] }).map(([name, actions]) => ({
    name,
    actions,
    credentials: [{ accessKey: name, secretKey: secretOf(name) }],
  })),
};
const keepVersions = {
  Version: '2012-10-17',
  Statement: [
    { Effect: 'Deny', Principal: '*', Action: 's3:DeleteObjectVersion', Resource: `arn:aws:s3:::${BUCKET}/*` },
  ],
};

describe('a bucket with versioning in SeaweedFS', { skip: missing('seaweedfs'), concurrency: false }, () => {
  let weed: ChildProcess, host: string, server: Server, root: Client;

  function request(method: string, path: string, body?: string): Promise<Response> {
    const { headers } = aws4.sign(
      { host, method, path: `/${BUCKET}${path}`, body, service: 's3', region: 'us-east-1' },
      { accessKeyId: 'admin', secretAccessKey: secretOf('admin') },
    );
    return fetch(`http://${host}/${BUCKET}${path}`, { method, body, headers: headers as Record<string, string> });
  }

  async function requestOk(...args: Parameters<typeof request>): Promise<string> {
    const response = await request(...args);
    const text = await response.text();
    assert.ok(response.ok, text);
    return text;
  }

  /** Returns the URL paths of all versions with data below a prefix. */
  async function versionsBelow(prefix: string): Promise<string[]> {
    const listing = await requestOk('GET', `?versions=&prefix=${encodeURIComponent(prefix)}`);
    return [...listing.matchAll(/<Version>(.*?)<\/Version>/gs)].map(([, version]) => {
      const [key, id] = [/<Key>(.*?)</, /<VersionId>(.*?)</].map((pattern) => pattern.exec(version)![1]);
      return `/${key.split('/').map(encodeURIComponent).join('/')}?versionId=${id}`;
    });
  }

  const statusesOf = async (versions: string[]) =>
    new Set(await Promise.all(versions.map(async (path) => (await request('GET', path)).status)));

  /** Creates a user with an upload, two archived files and a replaced manifest. Returns their versions. */
  async function createUser(id: string): Promise<string[]> {
    const user = await server.createUser(id);
    await uploadOk(user, "INSERT INTO notes VALUES (1, FILE('f'))", { f: `the passport of ${id}` });
    await flush(root, 'default.notes');
    await user.ok('INSERT INTO notes VALUES (2, NULL)');
    await flush(root, 'default.notes');
    const versions = await versionsBelow(`cold/user/${id}`);
    assert.deepEqual([versions.length, await statusesOf(versions)], [5, new Set([200])]);
    return versions;
  }

  before(async () => {
    const dir = makeTempDir();
    writeFileSync(join(dir, 'access.json'), JSON.stringify(access));
    const options = [
      '-ip=127.0.0.1',
      `-dir=${dir}`,
      '-master.volumeSizeLimitMB=16',
      '-volume.max=30',
      '-volume.minFreeSpace=0',
    ];
    options.push('-s3', `-s3.config=${dir}/access.json`, '-s3.port.iceberg=0', '-master.telemetry=false');
    for (const service of ['master', 'volume', 'filer', 's3']) {
      const port = await freePort();
      options.push(`-${service}.port=${port}`, `-${service}.port.grpc=${await freePort()}`);
      host = `127.0.0.1:${port}`;
    }
    options.push(`-filer.localSocket=${dir}/filer.sock`, `-s3.localSocket=${dir}/s3.sock`);
    weed = spawn(installed('seaweedfs', 'env/bin/weed'), ['server', ...options], { cwd: dir, stdio: 'ignore' });
    await eventually(() => requestOk('PUT', ''));
    await requestOk(
      'PUT',
      '?versioning=',
      '<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>',
    );

    server = await Server.start({ config: withBuckets });
    root = server.root();
    const config = { endpoint: `http://${host}` };
    await root.ok(createStorage('cold', { type: 's3', bucket: BUCKET, credentials: credentialsOf('admin'), config }));
    await root.ok("CREATE USER TABLE notes (id INT PRIMARY KEY, scan FILE) WITH (STORAGE_ID = 'cold')");
  });
  after(async () => {
    weed.kill('SIGKILL');
    await server?.stop();
  });

  test("no version of an erased user's files can be downloaded", async () => {
    const [erased, kept] = [await createUser('Ann'), await createUser('bob')];
    assert.equal(await outstandingAfterErasure(root, 'Ann'), null);
    assert.deepEqual([await statusesOf(erased), await statusesOf(kept)], [new Set([404]), new Set([200])]);
    assert.doesNotMatch(await requestOk('GET', '?versions='), /user\/Ann/);
  });

  test('the receipt names the storage if its key may not delete versions', async () => {
    await requestOk('PUT', '?policy=', JSON.stringify(keepVersions));
    await root.ok(`ALTER STORAGE cold SET CREDENTIALS '${JSON.stringify(credentialsOf('limited'))}'`);
    const versions = await createUser('cleo');
    assert.equal(await outstandingAfterErasure(root, 'cleo'), 'cold');
    assert.deepEqual(await statusesOf(versions), new Set([200]));
    assert.doesNotMatch(await requestOk('GET', '?list-type=2'), /<Key>cold\/user\/cleo/);
  });
});
