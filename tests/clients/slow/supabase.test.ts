// Runs the same chat with Supabase's clients for JavaScript, Python and Kotlin. Each program must print chat.out.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { Server } from '../../it/lib/server.js';
import { publishableKey, supabaseConfig } from '../../it/lib/supabase.js';
import { installed, missing, root, Workspace } from '../example.js';

const source = (name: string) => join(root, 'tests/clients/slow/supabase', name);

function testClient(language: string, skip: string | undefined, command: string): void {
  test(language, { skip }, async (t) => {
    const auth = { 'auth.allow_signup': true, 'auth.allow_anonymous': true, 'auth.confirm_email': false };
    const server = await Server.start({ config: { ...supabaseConfig, ...auth } });
    t.after(() => server.stop());
    await server.root().all(readFileSync(source('schema.sql'), 'utf8'));
    const output = await new Workspace(server.port).shell(`${command} ${server.url} ${publishableKey}`);
    assert.equal(output, readFileSync(source('chat.out'), 'utf8').trimEnd());
  });
}

testClient('JavaScript', undefined, `'${root}/node_modules/.bin/tsx' '${source('chat.ts')}'`);
testClient(
  'Python',
  missing('supabase-python'),
  `'${installed('supabase-python', 'bin/python')}' '${source('chat.py')}'`,
);
testClient(
  'Kotlin',
  missing('supabase-kotlin'),
  `export CLASSPATH=$(printf '%s:' '${installed('supabase-kotlin', 'lib')}'/*.jar).
  java org.jetbrains.kotlin.cli.jvm.K2JVMCompiler -no-stdlib -no-reflect -jvm-target 17 -cp "$CLASSPATH" '${source('Chat.kt')}'
  java ChatKt`,
);
