// Tests deploy/package/kms.sh with the AWS command-line client, against moto's emulation of AWS KMS.
import assert from 'node:assert/strict';
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { test } from 'node:test';
import { freePort } from '../it/lib/ports.js';
import { eventually } from '../it/lib/random.js';
import { Server } from '../it/lib/server.js';
import { installed, missing, root } from './example.js';

test('AWS KMS holds the master key', { skip: missing('aws') }, async (t) => {
  const port = await freePort();
  const moto = spawn(installed('aws', 'bin/moto_server'), ['--port', `${port}`], { stdio: 'ignore' });
  t.after(() => moto.kill());
  const env = {
    PATH: `${installed('aws', 'bin')}:${process.env.PATH}`,
    AWS_ENDPOINT_URL: `http://127.0.0.1:${port}`,
    AWS_DEFAULT_REGION: 'us-east-1',
    AWS_ACCESS_KEY_ID: 'test',
    AWS_SECRET_ACCESS_KEY: 'test',
  };
  await eventually(() => fetch(env.AWS_ENDPOINT_URL));
  const key = JSON.parse(execFileSync('aws', ['kms', 'create-key'], { env, encoding: 'utf8' })).KeyMetadata.Arn;
  const script = join(root, 'deploy/package/kms.sh');

  const config = { 'encryption.master_key': `command:${key}`, 'encryption.command': [script, 'aws'] };
  const server = await Server.start({ config, env });
  t.after(() => server.kill());
  await server.root().all('CREATE USER TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (7)');
  await server.restart();
  assert.equal(await server.root().value('SELECT id FROM t'), 7);
  assert.equal(spawnSync(script, ['aws', 'wrap', 'alias/unknown'], { env, input: 'AAAA\n' }).status, 77);
});
