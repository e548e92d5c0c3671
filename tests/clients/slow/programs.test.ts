// Runs the programs in programs/, which use frameworks, vector stores and migration tools written for PostgreSQL. Each
// gets an empty database, and must print the contents of its .out file. ../README.md explains how to add or run one.
import assert from 'node:assert/strict';
import { cpSync, readdirSync, writeFileSync } from 'node:fs';
import { join, parse } from 'node:path';
import { test } from 'node:test';
import { startDatabase } from '../database.js';
import { installed, missing, root, Workspace } from '../example.js';

const directory = join(root, 'tests/clients/slow/programs');
const onPostgres = Boolean(process.env.KL_CLIENTS_POSTGRES);
const selected = new RegExp(process.env.KL_CLIENTS_PROGRAM ?? '');
const languages: Record<string, { interpreter: string; set: string }> = {
  '.py': { interpreter: installed('programs-python', 'bin/python'), set: 'programs-python' },
  '.mjs': { interpreter: 'node', set: 'programs-node' },
  '.rb': { interpreter: 'ruby', set: 'activerecord' },
};
// The programs that need other sets of packages than the one of their language. The first provides node_modules.
const otherSets: Record<string, string[]> = { 'drizzle-push': ['node'], lobehub: ['node', 'lobehub'] };

for (const { base, name, ext } of readdirSync(directory).map((file) => parse(file))) {
  if (!languages[ext] || name === 'common' || !selected.test(name) || (onPostgres && name === 'langgraph-users')) {
    continue;
  }
  const sets = otherSets[name] ?? [languages[ext].set];

  test(name, { skip: sets.map(missing).find(Boolean) }, async (t) => {
    const database = await startDatabase(`CREATE USER 'app' WITH PASSWORD 'SecureKey123!' ROLE 'dba'`);
    t.after(() => database.stop());
    const workspace = new Workspace(database.port);
    cpSync(directory, workspace.dir, { recursive: true });
    Object.assign(workspace.env, { HOME: workspace.dir, LOBEHUB: installed('lobehub'), MEM0_TELEMETRY: 'false' });
    if (ext === '.mjs') {
      workspace.usePackages(sets[0]);
    }

    const succeeded = await workspace.shell(`exec '${languages[ext].interpreter}' ${base} >stdout 2>stderr`).then(
      () => true,
      () => false,
    );
    const output = workspace.read('stdout');
    const log = output + workspace.read('stderr');
    assert.ok(succeeded, log);
    if (process.env.KL_CLIENTS_POSTGRES === 'record') {
      writeFileSync(join(directory, `${name}.out`), output);
    } else {
      assert.equal(output, workspace.read(`${name}.out`));
    }
  });
}
