// Tests scripts/install-packages.sh on simulated distributions, whose package tools are replaced with stubs.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { test } from 'node:test';
import { makeTempDir } from '../lib/server.js';

const script = resolve(import.meta.dirname, '../../../scripts/install-packages.sh');
const apt = { 'dpkg-query': '[ "$4" = present-dev ] && echo ii', 'apt-get': 'echo "apt-get $*"' };

function install(id: string, version: string, tools: Record<string, string>, more = '') {
  const dir = makeTempDir();
  const real = (name: string) => `PATH=/usr/bin exec ${name} "$@"`;
  for (const [name, body] of Object.entries({
    id: 'echo 0',
    sleep: '',
    dirname: real('dirname'),
    cat: real('cat'),
    grep: real('grep'),
    cc: real('cc'),
    ...tools,
  })) {
    writeFileSync(join(dir, name), `#!/bin/sh\n${body}\n`, { mode: 0o755 });
  }
  writeFileSync(join(dir, 'release'), `ID=${id}\nVERSION_ID="${version}"\n`);
  writeFileSync(join(dir, 'list'), `present-dev stdio.h\nabsent-dev absent.h\nchromium-headless-shell\n${more}`);
  return spawnSync('/bin/bash', [script, join(dir, 'list')], {
    env: { PATH: dir, OS_RELEASE: join(dir, 'release') },
    encoding: 'utf8',
  });
}

test('a supported system installs the missing packages that it offers', () => {
  for (const version of ['12', '13']) {
    assert.match(install('debian', version, apt).stdout, /recommends absent-dev chromium-headless-shell\n/);
  }
  assert.match(install('ubuntu', '24.04', apt).stdout, /recommends absent-dev\n/);
});

test('another system lists the missing libraries, and installs nothing', () => {
  for (const { status, stdout, stderr } of [install('ubuntu', '22.04', apt), install('fedora', '42', {})]) {
    assert.equal(status, 1);
    assert.match(stderr, /absent-dev \(absent\.h\).*docker build/s);
    assert.doesNotMatch(stderr, /present-dev/);
    assert.doesNotMatch(stdout, /apt-get/);
  }
});

test('older time zone names are installed if they are a separate package', () => {
  assert.match(install('debian', '13', apt, 'tzdata-legacy\n').stdout, /recommends .*tzdata-legacy/);
  assert.doesNotMatch(install('debian', '12', apt, 'tzdata-legacy\n').stdout, /tzdata-legacy/);
});

test('a failed download is retried, and the last failure explains how to continue', () => {
  const failsOnce = '[ -e "$0.failed" ] || { : >"$0.failed"; exit 1; }';
  assert.equal(install('debian', '12', { ...apt, 'apt-get': failsOnce }).status, 0);
  const { status, stderr } = install('debian', '12', { ...apt, 'apt-get': 'exit 1' });
  assert.equal(status, 1);
  assert.match(stderr, /run your command again. It continues where it stopped/);
});
