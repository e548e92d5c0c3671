// Bundles the built SDK with Metro, compiles the bundle with Hermes, and runs it with the globals of React Native.
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { buildPackages } from '../../sdk/build.js';
import { application, checkRestarts } from '../../sdk/test/lib/native.js';
import { installed, missing } from './example.js';

const config = `
const { getDefaultConfig, mergeConfig } = require('@react-native/metro-config');
module.exports = mergeConfig(getDefaultConfig(__dirname), {
  watchFolders: [require('node:path').dirname(__dirname)],
  cacheStores: [],
  maxWorkers: 1,
});`;

test('Metro bundles the SDK, and its offline writes are applied once', { skip: missing('react-native') }, async (t) => {
  const cwd = join(realpathSync(installed('react-native')), `app-${process.pid}`);
  const run = (program: string, args: string) =>
    execFileSync(installed('react-native', 'node_modules', program), args.split(' '), { cwd, encoding: 'utf8' });
  mkdirSync(cwd);
  t.after(() => rmSync(cwd, { recursive: true }));
  await buildPackages(join(cwd, 'node_modules/@kalamdb'), { types: false });
  writeFileSync(join(cwd, 'package.json'), '{ "name": "app" }');
  writeFileSync(join(cwd, 'metro.config.js'), config);
  writeFileSync(join(cwd, 'index.js'), application);

  run('.bin/metro', 'build index.js --platform android --out bundle.js');
  if (process.arch === 'x64') {
    run('react-native/sdks/hermesc/linux64-bin/hermesc', '-w -emit-binary -out bundle.hbc bundle.js');
  }
  await checkRestarts(t, readFileSync(join(cwd, 'bundle.js'), 'utf8'));
});
