// Tests the helpers that applications written for older clients import. These tests need no server.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  Auth,
  UserId,
  buildAuthHeader,
  encodeBasicAuth,
  isAuthenticated,
  isBasicAuth,
  isJwtAuth,
} from '@kalamdb/client';
import init, { KalamClient } from '@kalamdb/client/wasm';

test('credential helpers build Authorization headers and identify the kind of credentials', () => {
  assert.equal(encodeBasicAuth('alice', 'päss:word'), Buffer.from('alice:päss:word').toString('base64'));
  assert.equal(buildAuthHeader(Auth.jwt('t')), 'Bearer t');
  assert.equal(buildAuthHeader(null), undefined);
  assert.throws(() => buildAuthHeader(Auth.basic('a', 'b')), /login/);
  const credentials = [Auth.jwt('t'), Auth.basic('a', 'b'), null];
  const kinds = credentials.map((auth) => [isJwtAuth(auth), isBasicAuth(auth), isAuthenticated(auth)]);
  assert.deepEqual(kinds, [
    [true, false, true],
    [false, true, true],
    [false, false, false],
  ]);
  assert.equal(UserId('u'), 'u');
});

test('the WebAssembly module loads, and its errors refer to createClient', async () => {
  await init();
  assert.throws(() => new KalamClient(), /createClient/);
  assert.throws(() => KalamClient.withJwt(), /createClient/);
});
