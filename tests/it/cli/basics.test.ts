// Tests the kalam CLI: what it prints to stdout and stderr, and its exit codes.
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { mkdirSync, renameSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import { scrape } from '../lib/metrics.js';
import { eventually, PATIENCE_MS } from '../lib/random.js';
import { Server, cleanEnv, cliBinary } from '../lib/server.js';
import { describe, test } from '../lib/test.js';

let server: Server;
before(async () => {
  server = await Server.start();
  const root = server.root();
  await root.all(`CREATE NAMESPACE c; CREATE TABLE c.t (id BIGINT PRIMARY KEY, body TEXT, n INT, at TIMESTAMP)
    WITH (TYPE='USER');
    INSERT INTO c.t VALUES (1, 'a,"b"', 5, '2026-01-01 10:00:00'), (2, NULL, NULL, NULL)`);
  await server.createUser('uma');
});
after(async () => {
  await server.stop();
});

interface Run {
  status: number | null;
  out: string;
  err: string;
}
function kalam(args: string[], input = '', env: Record<string, string> = {}): Run {
  const r = spawnSync(cliBinary, ['-p', String(server.port), ...args], {
    env: cleanEnv(server.dir, env),
    input,
    encoding: 'utf8',
    timeout: PATIENCE_MS,
  });
  assert.equal(r.signal, null, `kalam ${args.join(' ')} ended by ${r.signal}: ${r.stderr}`);
  return { status: r.status, out: r.stdout, err: r.stderr };
}
const lines = (text: string) => text.split('\n').filter((l) => l !== '');

describe('non-interactive use', () => {
  test('help prints the syntax of a statement, unless a command has that name', () => {
    assert.match(kalam(['help', 'create', 'index']).out, /^CREATE .*INDEX[^]*create-index.md/);
    assert.match(kalam(['help', 'EXPORT']).out, /^EXPORT USER DATA/);
    assert.match(kalam(['help', 'export']).out, /^Usage: kalam export/);
    assert.equal(kalam(['help', 'nonsense']).status, 2);
  });
  test('--help and --version work, and invalid usage exits with code 2', () => {
    const help = kalam(['--help']);
    assert.equal(help.status, 0);
    for (const flag of [
      '--url',
      '--host',
      '--port',
      '--user',
      '--password',
      '--token',
      '--command',
      '--file',
      '--format',
      '--json',
      '--csv',
      '--no-color',
      '--timeout',
      '--subscribe',
      '--subscription-timeout',
      '--consume',
      '--version',
    ]) {
      assert.ok(help.out.includes(flag), flag);
    }
    assert.match(kalam(['--version']).out, /\d+\.\d+\.\d+/);
    assert.equal(kalam(['--wibble']).status, 2);
    assert.equal(kalam(['--format', 'xml', '-c', 'SELECT 1']).status, 2);
  });
  test('help describes one command or statement, and a misspelled command gets a suggestion', () => {
    const migrate = kalam(['help', 'migrate']).out;
    assert.match(migrate, /^Usage: kalam migrate [^]*--check/);
    assert.doesNotMatch(migrate, /kalam import/);
    assert.equal(kalam(['migrate', '-h']).out, migrate);
    assert.match(kalam(['migrat']).err, /did you mean "migrate"/);
    assert.match(kalam(['-c', '\\h kill transaction']).out, /^KILL TRANSACTION 'transaction_id'\nSee /);
    assert.match(kalam(['-c', '\\h wibble']).err, /no statement starts/);
  });
  test('\\df lists the functions', async () => {
    await server.root().ok("CREATE FUNCTION c.twice(n INT) RETURNS INT LANGUAGE sql AS 'SELECT n * 2'");
    assert.match(kalam(['--csv', '-c', '\\df']).out, /^c,twice,/m);
    await server.root().ok('DROP FUNCTION c.twice');
  });
  test('KALAMDB_URL selects the server unless an option overrides it', () => {
    const env = cleanEnv(server.dir, { KALAMDB_URL: server.url });
    const run = (...more: string[]) =>
      spawnSync(cliBinary, [...more, '--csv', '-c', 'SELECT 7'], { env, encoding: 'utf8' });
    assert.match(run().stdout, /\n7\n$/);
    assert.match(run('-p', '1').stderr, /:1\b/);
    assert.match(run('-u', `http://127.0.0.1:1,${server.url}`).stdout, /\n7\n$/);
    assert.match(
      run('-u', `${server.url},https://db.example.com`).stderr,
      /credentials are required to connect to db\.example/,
    );
  });
  test('-c prints every result in order', () => {
    const r = kalam([
      '-c',
      "SELECT 1 AS one; INSERT INTO c.t (id) VALUES (100); DELETE FROM c.t WHERE id = 100; SELECT 'zwei' AS two",
    ]);
    assert.equal(r.status, 0, r.err);
    const at = ['one', '1', 'Inserted 1 row(s)', 'Deleted 1 row(s)', 'two', 'zwei'].map((w) => r.out.indexOf(w));
    assert.ok(
      at.every((x, i) => x >= 0 && (i === 0 || x > at[i - 1])),
      r.out,
    );
    assert.equal(r.err, '');
  });
  test('the default format is a human-readable table', () => {
    const r = kalam(['-c', 'SELECT id, body, n, at FROM c.t ORDER BY id']);
    assert.match(r.out, /2026-01-01 10:00:00/);
    assert.match(r.out, /NULL/);
    assert.match(r.out, /\(2 rows\)/);
    assert.ok(!r.out.includes('\x1b'), 'no colors if the output is not a terminal');
  });
  test('--json prints an array per result, and --jsonl prints a row per line', () => {
    const r = kalam(['--json', '-c', 'SELECT id, body, n FROM c.t ORDER BY id; DELETE FROM c.t WHERE id = 77']);
    const rows = [
      { id: '1', body: 'a,"b"', n: 5 },
      { id: '2', body: null, n: null },
    ];
    assert.equal(
      r.out,
      `[${rows.map((row) => JSON.stringify(row)).join(',\n')}]\n[{"message":"Deleted 0 row(s)","row_count":0}]\n`,
    );
    assert.deepEqual(
      lines(kalam(['--jsonl', '-c', 'DELETE FROM c.t WHERE id = 77; SELECT id, body, n FROM c.t ORDER BY id']).out).map(
        (l) => JSON.parse(l),
      ),
      rows,
    );
    assert.equal(
      kalam(['--json', '-c', 'SELECT 1 AS a, 2 AS a; SELECT id FROM c.t WHERE id = 77']).out,
      '[{"a":1,"a_2":2}]\n[]\n',
    );
  });
  test('--csv quotes values and distinguishes NULL from the empty string', () => {
    assert.equal(
      kalam(['--csv', '-c', 'SELECT id, body, n FROM c.t ORDER BY id']).out,
      'id,body,n\n1,"a,""b""",5\n2,,\n',
    );
    assert.equal(kalam(['--format', 'csv', '-c', "SELECT '' AS e, E'a\\nb' AS l"]).out, 'e,l\n"","a\nb"\n');
  });
  test('--csv prints every row of long results in order, without their hidden columns', async () => {
    await server.root().ok(`CREATE TABLE c.long AS SELECT i, i / 8.0::float8 AS d,
      CASE WHEN i % 3 > 0 THEN overlay(repeat('x', 40) PLACING ',' FROM i % 41 + 1) END AS s
      FROM generate_series(1, 30000) AS g(i)`);
    const text = (i: number) => (i % 3 ? `"${'x'.repeat(i % 41)},${'x'.repeat(Math.max(39 - (i % 41), 0))}"` : '');
    const row = (i: number) => `${i},${i % 8 ? i / 8 : `${i / 8}.0`},${text(i)}\n`;
    const csv = (n: number) => `i,d,s\n${Array.from({ length: n }, (_, i) => row(i + 1)).join('')}`;
    const select = (n: number) => `SELECT * FROM c.long WHERE i <= ${n} ORDER BY i;`;
    const print = (sql: string) =>
      spawnSync(cliBinary, ['-u', server.url, '--csv', '-c', sql], {
        env: cleanEnv(server.dir),
        encoding: 'utf8',
        maxBuffer: 1 << 24,
      }).stdout;
    assert.equal(print(select(30_000)), csv(30_000));
    assert.equal(print(`BEGIN; ${select(512)} ${select(257)} COMMIT;`), `${csv(512)}\n${csv(257)}`);
    await server.root().ok('DROP TABLE c.long');
  });
  test('_seq and _deleted are shown only if the query names them', () => {
    const names = (sql: string) => lines(kalam(['--csv', '-c', sql]).out)[0];
    assert.equal(names('SELECT * FROM c.t'), 'id,body,n,at');
    assert.equal(
      names('SELECT *, _seq FROM c.t')
        .split(',')
        .filter((n) => n === '_seq').length,
      2,
    );
    assert.equal(names('SELECT id, _deleted FROM c.t'), 'id,_deleted');
  });
  test('\\dt and \\d work for ordinary users and omit system tables', () => {
    const uma = ['--user', 'uma', '--password', 'Long-Enough-7!', '--csv'];
    assert.equal(kalam([...uma, '-c', '\\dt']).out, 'namespace,table,type\nc,t,user\n');
    assert.match(
      kalam([...uma, '-c', '\\d c.t']).out,
      /^namespace,column,type,nullable,default\nc,id,BIGINT,NO,""\n[^]*\n\nindex,kind,columns\nt_pkey,.* key,id\n$/,
    );
    assert.match(kalam(['-c', '\\d c.nope']).err, /table "c\.nope" does not exist/);
  });
  test('SHOW TABLES is abbreviated in table format and complete in JSON', () => {
    const short = kalam(['-c', '\\dt c']).out;
    assert.match(short, /│ c +│ t +│ user +│/);
    assert.equal(kalam(['-c', 'show tables in C;']).out, short);
    assert.equal(kalam(['-c', 'SHOW TABLES']).out, kalam(['-c', '\\dt']).out);
    assert.match(kalam(['--json', '-c', 'SHOW TABLES IN c']).out, /"columns":/);
  });
  test('\\d distinguishes tables with the same name, and \\dt accepts a namespace', async () => {
    await server
      .root()
      .all(`CREATE NAMESPACE d; CREATE TABLE d.t (n INT PRIMARY KEY CHECK (n > 0)) WITH (TYPE='SHARED')`);
    const r = kalam(['-c', '\\d t']).out;
    assert.match(
      r,
      /^c\.t, type user[^\n]*\n[^]*\(4 rows\)[^]*^d\.t, type shared[^\n]*\n[^]*\(1 row\)[^]*│ t_n_check │ \(n > 0\)/m,
    );
    assert.equal(kalam(['--csv', '-c', '\\dt d']).out, 'namespace,table,type\nd,t,shared\n');
    const described = kalam(['-c', 'DESCRIBE TABLE d.t;']).out;
    assert.match(described, /^d\.t, type shared, storage local, deleted rows retained for 168 h\n/);
    assert.equal(kalam(['-c', 'desc d.t']).out, described);
    assert.match(kalam(['--json', '-c', 'DESCRIBE TABLE d.t']).out, /"column_id":/);
    await server.root().all('DROP NAMESPACE d CASCADE');
    assert.match(kalam(['-c', 'help']).out, /\\subscribe/);
  });
  test('SHOW CREATE TABLE prints statements that can be executed', async () => {
    await server
      .root()
      .all(
        "CREATE NAMESPACE copy; CREATE TABLE copy.t (id INT PRIMARY KEY, body TEXT DEFAULT 'it''s') " +
          "WITH (TYPE = 'SHARED'); CREATE INDEX t_body ON copy.t (body)",
      );
    const first = kalam(['-c', 'SHOW CREATE TABLE copy.t']).out;
    const again = kalam([], `DROP TABLE copy.t;\n${first}`);
    assert.equal(again.status, 0, again.err);
    assert.equal(kalam(['-c', 'SHOW CREATE TABLE copy.t']).out, first);
    await server.root().ok('DROP TABLE copy.t');
  });
  test('scripts run from -f or standard input and can contain backslash commands', () => {
    const file = join(server.dir, 'script.sql');
    writeFileSync(file, "-- a comment; with a semicolon\nSELECT 'one; two' AS a;\n\\dt\nSELECT $$x;y$$ AS b;\n");
    const r = kalam(['-f', file]);
    assert.equal(r.status, 0, r.err);
    assert.match(r.out, /one; two/);
    assert.match(r.out, /x;y/);
    const piped = kalam([], 'SELECT 5 AS five;\nSELECT 6\n AS six');
    assert.equal(piped.status, 0, piped.err);
    assert.match(piped.out, /five/);
    assert.match(piped.out, /six/);
    assert.equal(kalam(['-f', '-'], 'SELECT 7').status, 0);
    assert.equal(kalam(['-f', '/nonexistent.sql']).status, 1);
    assert.match(kalam(['--csv', '-f', file, '-c', 'SELECT 8 AS c', '-f', file]).out, /^a\n[^]*\nb\n[^]*\nc\n8\n\na\n/);
  });
  test('an error shows its position and code, exits with code 1, and stops the script', () => {
    const r = kalam(['-c', 'SELECT 1 AS before_it;\nSELECT id, nope FROM c.t; SELECT 2 AS after_it']);
    assert.equal(r.status, 1);
    assert.match(r.out, /before_it/);
    assert.doesNotMatch(r.out, /after_it/);
    assert.match(r.err, /SQL_EXECUTION_ERROR/);
    assert.match(r.err, /nope/);
    const [line, caret] = r.err.split('\n').slice(1);
    assert.match(line, /^LINE 2: SELECT id, nope FROM c\.t/);
    assert.equal(caret.indexOf('^'), line.indexOf('nope'), r.err);
    const file = join(server.dir, 'bad.sql');
    writeFileSync(file, 'SELECT 1;\n\nSELECT nope2\n  FROM c.t;\n');
    assert.match(kalam(['-f', file]).err, /bad\.sql:3.*nope2/);
    assert.equal(kalam([], 'SELECT 1/0;').status, 1);
    assert.equal(kalam(['-c', "SELECT 'open"]).status, 1);
  });
  test('errors for common mistakes include a hint', () => {
    for (const [sql, hint] of [
      ['SELECT * FROM t', /Perhaps you meant c\.t\. Use the qualified name, or run USE c/],
      ['CREATE DATABASE x', /CREATE NAMESPACE/],
      ["BACKUP TABLE c.t TO 'x'", /BACKUP DATABASE \[/],
      ["RESTORE FROM 'x'", /RESTORE DATABASE \[/],
      ["CREATE BACKUP SCHEDULE s TO 'x' DAILY", /EVERY '1 day'/],
      ["CREATE USER 'x' WITH", /WITH PASSWORD/],
      ['INSERT INTO c.t (id, from) VALUES (1, 2)', /from is a reserved word/],
      ['UPDATE c.t SET from = 1', /from is a reserved word/],
    ] as const) {
      assert.match(kalam(['-c', sql]).err.split('HINT: ')[1] ?? '', hint, sql);
    }
    assert.doesNotMatch(kalam(['-c', 'SELECT * FROM other.t']).err, /HINT/);
  });
});

describe('connection and authentication', () => {
  test('without options, kalam connects as root with the token file', () => {
    assert.match(kalam(['--csv', '-c', 'SELECT CURRENT_USER(), CURRENT_ROLE()']).out, /root,system/);
  });
  test('--user logs in with a password from --password or KALAMDB_PASSWORD', () => {
    assert.match(
      kalam(['--user', 'uma', '--password', 'Long-Enough-7!', '--csv', '-c', 'SELECT CURRENT_USER()']).out,
      /uma/,
    );
    assert.match(
      kalam(['--user', 'uma', '--csv', '-c', 'SELECT CURRENT_USER()'], '', { KALAMDB_PASSWORD: 'Long-Enough-7!' }).out,
      /uma/,
    );
    const wrong = kalam(['--user', 'uma', '--password', 'wrong', '-c', 'SELECT 1']);
    assert.equal(wrong.status, 1);
    assert.match(wrong.err, /Invalid credentials/);
  });
  test('--token authenticates at the server given by --url', async () => {
    const uma = await server.login('uma');
    const r = spawnSync(
      cliBinary,
      ['--url', server.url, '--token', uma.token, '--csv', '-c', 'SELECT CURRENT_USER()'],
      { env: cleanEnv(server.dir), encoding: 'utf8' },
    );
    assert.match(r.stdout, /uma/);
    assert.equal(kalam(['--token', 'a.b.c', '-c', 'SELECT 1']).status, 1);
  });
  test('an unreachable server and a missing token are reported clearly', () => {
    const none = spawnSync(cliBinary, ['-p', '1', '-c', 'SELECT 1'], { env: cleanEnv(server.dir), encoding: 'utf8' });
    assert.equal(none.status, 1);
    assert.match(none.stderr, /127\.0\.0\.1|localhost/);
    const lost = spawnSync(cliBinary, ['-p', String(server.port), '-c', 'SELECT 1'], {
      env: { ...cleanEnv(server.dir), XDG_RUNTIME_DIR: '/nonexistent', HOME: '/nonexistent' },
      encoding: 'utf8',
    });
    assert.equal(lost.status, 1);
    assert.match(lost.stderr, /token/i);
  });
  test('\\as runs a statement as another user', () => {
    assert.match(kalam(['--csv', '-c', '\\as uma SELECT CURRENT_USER()']).out, /uma/);
  });
});

describe('interactive use and live queries', () => {
  test('a subscription prints the last rows and then changes until its timeout', async (t) => {
    const subscribe = ['-c', 'SUBSCRIBE TO c.t WHERE id < 50 OPTIONS (last_rows = 20)', '--subscription-timeout'];
    const clock = adjustableClock();
    const child = spawn(cliBinary, ['-p', String(server.port), ...subscribe, '3600'], {
      env: cleanEnv(server.dir, clock.env),
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    t.after(() => child.kill());
    let out = '';
    child.stdout.on('data', (d) => (out += d));
    const ended = new Promise((done) => child.once('close', done));
    await eventually(() => assert.match(out, /2 rows/));
    clock.jump({ minutes: 55 });
    const root = server.root();
    await root.ok("INSERT INTO c.t (id, body) VALUES (10, 'fresh')");
    await eventually(() => assert.match(out, /fresh/));
    await root.ok("UPDATE c.t SET body = 'changed' WHERE id = 10");
    await root.ok("INSERT INTO c.t (id, body) VALUES (60, 'unseen')");
    await root.ok('DELETE FROM c.t WHERE id >= 10');
    await eventually(() => assert.match(out, /\+ .*fresh[^]*~ .*changed[^]*- .*/));
    child.kill('SIGINT');
    await ended;
    assert.doesNotMatch(out, /unseen/);

    assert.equal(kalam([...subscribe, '1']).status, 0);
  });
  test('an update identifies its row in a result without a primary key', async (t) => {
    const insert = () => server.root().ok("INSERT INTO c.visits VALUES ('general')");
    await server.root().ok('CREATE TABLE c.visits (room TEXT)');
    await insert();
    const sql = 'SELECT room, count(*) AS n FROM c.visits GROUP BY room';
    const child = spawn(cliBinary, ['-p', String(server.port), '--subscribe', sql], { env: cleanEnv(server.dir) });
    t.after(() => child.kill());
    let out = '';
    child.stdout.on('data', (d) => (out += d));
    await eventually(() => assert.match(out, /general/));
    await insert();
    await eventually(() => assert.match(out, /~ +room=general +n=1 → 2/));
    await server.root().ok('DROP TABLE c.visits');
  });
  test('a terminal shows changes in long strings and warns about typed input', async (t) => {
    const root = server.root();
    const start = 'A somewhat longer answer that is written word by word and soon wider than a line';
    await root.ok('INSERT INTO c.t (id, body) VALUES (70, $1)', [start]);
    const child = spawn('script', ['-qec', `stty cols 80; '${cliBinary}' -p ${server.port}`, '/dev/null'], {
      env: cleanEnv(server.dir, { TERM: 'xterm', NO_COLOR: '1' }),
    });
    t.after(() => child.kill());
    let out = '';
    child.stdout.on('data', (d) => (out += d));
    const ended = new Promise((done) => child.once('exit', done));
    await eventually(() => assert.match(out, /kalam> /));
    child.stdin.write('\\subscribe SELECT id, body FROM c.t WHERE id = 70\n');
    await eventually(() => assert.match(out, /live now/));
    await root.ok('UPDATE c.t SET body = $1 WHERE id = 70', [`${start}, and more`]);
    await root.ok('UPDATE c.t SET body = $1 WHERE id = 70', [`${start}, but more`]);
    await eventually(() =>
      assert.match(out, /body\+=, and more\r?\n[^]*body=….{5,20}line, and more → ….{5,20}line, but more/),
    );
    child.stdin.write('SELECT 1;\n');
    await eventually(() => assert.match(out, /input is ignored while a live query is running/));
    child.stdin.write('\x03');
    await eventually(() => assert.match(out, /input is ignored[^]*kalam> /));
    child.stdin.write('\\q\n');
    await ended;
    await root.ok('DELETE FROM c.t WHERE id = 70');
  });
  test('transactions work at the prompt, which shows their state, and in scripts', async (t) => {
    const root = server.root();
    const child = spawn('script', ['-qec', `'${cliBinary}' -p ${server.port}`, '/dev/null'], {
      env: cleanEnv(server.dir, { TERM: 'dumb', NO_COLOR: '1' }),
    });
    t.after(() => child.kill());
    let out = '';
    child.stdout.on('data', (d) => (out += d));
    const ended = new Promise((done) => child.once('exit', done));
    const type = async (line: string, prompt: RegExp) => {
      out = '';
      child.stdin.write(`${line}\n`);
      await eventually(() => assert.match(out, prompt));
    };
    await eventually(() => assert.match(out, /kalam> $/));
    await type('BEGIN;', /kalam\*> $/);
    await type("INSERT INTO c.t (id, body) VALUES (90, 'typed');", /kalam\*> $/);
    await type('\\d c.t', /body[^]*kalam\*> $/); // describes the table inside the transaction
    assert.deepEqual(await root.rows('SELECT id FROM c.t WHERE id = 90'), []);
    await type('SAVEPOINT a; SELEC 1;', /syntax error[^]*kalam!> $/);
    await type('SELECT 1;', /has failed[^]*kalam!> $/);
    await type('ROLLBACK TO a;', /kalam\*> $/);
    await type('COMMIT;', /committed[^]*kalam> $/);
    assert.deepEqual(await root.rows('SELECT id FROM c.t WHERE id = 90'), [['90']]);
    await type('BEGIN; DELETE FROM c.t WHERE id = 90;', /kalam\*> $/);
    child.stdin.write('\\q\n');
    await ended;
    assert.deepEqual(await root.rows("SELECT state FROM system.transactions WHERE origin = 'Session'"), []);

    const script = kalam(['-c', 'BEGIN; DELETE FROM c.t WHERE id = 90;', '-c', '\\dn', '-c', 'COMMIT']);
    assert.equal(script.status, 0, script.err);
    assert.deepEqual(await root.rows('SELECT id FROM c.t WHERE id = 90'), []);
    const shown = kalam(
      [
        'BEGIN; CREATE TABLE c.made (id BIGINT PRIMARY KEY, made_here TEXT)',
        'DESCRIBE TABLE c.made',
        '\\d c.made',
        'SHOW TABLES IN c',
        'ROLLBACK',
      ].flatMap((line) => ['-c', line]),
    );
    assert.equal(shown.status, 0, shown.err);
    assert.deepEqual([shown.out.match(/made_here/g)?.length, /│ c +│ made /.test(shown.out)], [2, true], shown.out);
    const failing = [
      'BEGIN',
      'CREATE TABLE c.kept (id INT PRIMARY KEY)',
      'INSERT INTO c.kept\nVALUES (NULL)',
      'COMMIT;',
    ];
    const file = join(server.dir, 'failing.sql');
    writeFileSync(file, `SELECT 1;\n${failing.join(';\n')}`);
    assert.match(
      kalam(['-f', file]).err,
      /failing\.sql:4: ERROR .*: (?!Statement)[^]*LINE 4: INSERT[^]*was rolled back/,
    );
    assert.match(kalam(failing.flatMap((line) => ['-c', line])).err, /was rolled back/);
    const forgotten = kalam(['-c', "BEGIN; INSERT INTO c.t (id, body) VALUES (91, 'x')"]);
    assert.deepEqual([forgotten.status, /has no COMMIT/.test(forgotten.err)], [1, true]);
    assert.deepEqual(await root.rows('SELECT id FROM c.t WHERE id = 91'), []);
  });
  test('a live query can run as another user', async (t) => {
    const root = server.root();
    await server.createUser('lena');
    await root.ok("EXECUTE AS USER 'lena' (INSERT INTO c.t (id, body) VALUES (80, 'of lena'))");
    const child = spawn(
      cliBinary,
      [
        '-p',
        String(server.port),
        '--json',
        '-c',
        "\\subscribe EXECUTE AS USER 'lena' (SELECT id, body FROM c.t) OPTIONS (last_rows = 5)",
      ],
      { env: cleanEnv(server.dir), stdio: ['ignore', 'pipe', 'pipe'] },
    );
    t.after(() => child.kill());
    let out = '';
    child.stdout.on('data', (d) => (out += d));
    child.stderr.on('data', (d) => (out += d));
    await eventually(() => assert.match(out, /of lena/));
    await root.ok("EXECUTE AS USER 'lena' (INSERT INTO c.t (id, body) VALUES (81, 'new of lena'))");
    await eventually(() => assert.match(out, /new of lena/));
  });
  test('a subscription survives a server restart', async () => {
    const fixed = await Server.start();
    const root = fixed.root();
    await root.all(
      "CREATE NAMESPACE c; CREATE TABLE c.t (id INT PRIMARY KEY, body TEXT) WITH (TYPE='USER'); " +
        "INSERT INTO c.t VALUES (1, 'first')",
    );
    const uma = await fixed.createUser('uma');
    await uma.ok("INSERT INTO c.t VALUES (1, 'hers')");
    const child = spawn(
      cliBinary,
      [
        '-p',
        String(fixed.port),
        '--user',
        'uma',
        '--password',
        'Long-Enough-7!',
        '--json',
        '--subscribe',
        'SELECT * FROM c.t',
        '--subscription-timeout',
        '30',
      ],
      { env: cleanEnv(fixed.dir), stdio: ['ignore', 'pipe', 'pipe'] },
    );
    let out = '';
    let err = '';
    child.stdout.on('data', (d) => (out += d));
    child.stderr.on('data', (d) => (err += d));
    await eventually(() => assert.match(out, /hers/));
    await fixed.restart();
    const again = await fixed.login('uma');
    await again.ok("INSERT INTO c.t VALUES (2, 'after the restart')");
    await eventually(() => assert.match(out, /after the restart/, err));
    child.kill('SIGINT');
    await new Promise((done) => child.once('exit', done));
    await fixed.stop();
  });
  test('the initial rows are sorted, and Ctrl+C exits with code 130 or 0', async () => {
    await server.root().ok("INSERT INTO c.t (id, body) VALUES (91, 'x'), (93, NULL), (92, 'y')");
    const sql = 'SELECT id FROM c.t WHERE id > 90 ORDER BY body DESC NULLS LAST';
    const child = spawn(cliBinary, ['-p', String(server.port), 'subscribe', sql], {
      env: cleanEnv(server.dir),
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    let out = '';
    child.stdout.on('data', (d) => (out += d));
    await eventually(() => assert.match(out, /live now/));
    assert.deepEqual([...out.matchAll(/9\d/g)].map(String), ['92', '91', '93']);
    await server.root().ok('DELETE FROM c.t WHERE id > 90');
    child.kill('SIGINT');
    const code = await new Promise((done) => child.once('exit', done));
    assert.ok(code === 130 || code === 0, String(code));
  });
  test('JSON output is sorted, and omits a column that is used only for sorting', async (t) => {
    await server.root().ok("INSERT INTO c.t (id, body) VALUES (94, 'x'), (95, 'y')");
    const sql = 'SELECT id FROM c.t WHERE id > 90 ORDER BY body DESC';
    const child = spawn(cliBinary, ['-p', String(server.port), '--jsonl', 'subscribe', sql], {
      env: cleanEnv(server.dir),
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    t.after(() => child.kill());
    let out = '';
    child.stdout.on('data', (d) => (out += d));
    const ended = new Promise((done) => child.once('close', done));
    await eventually(() => assert.match(out, /.\n+.+\n/));
    child.kill('SIGINT');
    await ended;
    await server.root().ok('DELETE FROM c.t WHERE id > 90');
    const [schema, first] = lines(out).map((line) => JSON.parse(line) as Record<string, Record<string, unknown>[]>);
    assert.deepEqual(
      schema!.columns!.map(({ name }) => name),
      ['id', '_seq'],
    );
    assert.deepEqual(
      first!.rows!.map(({ _seq, ...row }) => Object.entries(row).map(String)),
      [['id,95'], ['id,94']],
    );
  });
  test('a closed output pipe does not crash kalam', () => {
    const r = spawnSync(
      'sh',
      [
        '-c',
        `"${cliBinary}" -p ${server.port} -c "SELECT repeat('x', 100000); SELECT repeat('y', 100000)" | head -c 10`,
      ],
      { env: cleanEnv(server.dir), encoding: 'utf8' },
    );
    assert.equal(r.status, 0);
    assert.doesNotMatch(r.stderr, /Broken pipe|signal/i);
  });
});

describe('jobs', { concurrency: false }, () => {
  let next = 1;
  const insertRows = async (table: string, rows: number) => {
    await server
      .root()
      .ok(`INSERT INTO ${table} SELECT i, md5(i::TEXT) FROM generate_series(${next}, ${next + rows - 1}) g(i)`);
    next += rows;
  };
  // Runs a command on a pseudo-terminal that is 100 columns wide.
  const onTerminal = (command: string) => {
    const line = `stty cols 100; '${cliBinary}' -p ${server.port} -c '\\use jobs' -c '${command}'`;
    return spawnSync('script', ['-qec', line, '/dev/null'], {
      env: cleanEnv(server.dir, { TERM: 'xterm' }),
      encoding: 'utf8',
      timeout: PATIENCE_MS,
    });
  };
  before(async () => {
    await server.root().all(`CREATE NAMESPACE jobs; CREATE TABLE jobs.a (id INT PRIMARY KEY, body TEXT)
      WITH (TYPE='SHARED');
      CREATE TABLE jobs.b (id INT PRIMARY KEY, body TEXT) WITH (TYPE='USER')`);
  });

  test('\\flush prints one line per table', async () => {
    await insertRows('jobs.a', 3);
    await insertRows('jobs.b', 2);
    const r = kalam(['-c', '\\use jobs', '-c', '\\flush']);
    assert.equal(r.status, 0, r.err);
    assert.deepEqual(
      lines(r.out)
        .slice(1)
        .sort()
        .map((l) => l.replace(/, [\d.]+ s$/, '')),
      ['Flushed jobs:a successfully (3 rows, 1 files)', 'Flushed jobs:b successfully (2 rows, 1 files)'],
    );
    assert.match(kalam(['-c', '\\use jobs', '-c', '\\flush']).out, /Storage flush skipped: no pending writes/);
  });
  test('\\flush TABLE archives only that table', async () => {
    await insertRows('jobs.a', 3);
    await insertRows('jobs.b', 2);
    assert.match(kalam(['-c', '\\flush jobs.b']).out, /^Flushed jobs:b successfully \(2 rows, 1 files\), [\d.]+ s\n$/);
    assert.match(kalam(['-c', '\\use jobs', '-c', '\\flush a']).out, /Flushed jobs:a successfully \(3 rows/);
    assert.equal(kalam(['-c', '\\flush jobs.missing']).status, 1);
  });
  test('\\flush with --json prints the jobs as rows', async () => {
    await insertRows('jobs.a', 3);
    const [, started, ended] = lines(kalam(['--json', '-c', '\\use jobs', '-c', '\\flush']).out).map((l) =>
      JSON.parse(l),
    );
    assert.match(started[0].message, /^Storage flush started for 1 table/);
    assert.deepEqual(
      ended.map((job: any) => [job.job_type, job.status]),
      [['flush', 'completed']],
    );
  });
  test('\\flush on a terminal shows a progress bar and then the result', { list: 'test-long' }, async () => {
    await insertRows('jobs.a', 300_000);
    await insertRows('jobs.a', 300_000);
    const r = onTerminal('\\flush');
    assert.equal(r.status, 0, r.stdout);
    assert.match(r.stdout, /[█░]{20} +\d+ % {2}Moving rows of jobs\.a/);
    assert.match(r.stdout, /\x1b\[\d+F\x1b\[JFlushed jobs:a successfully \(600000 rows, 1 files\), [\d.]+ s\r\n$/);
  });
  test('kalam waits for BACKUP, RESTORE and VERIFY BACKUP, and fails if the job fails', () => {
    const directory = join(server.dir, 'backup');
    const backup = kalam(['-c', `BACKUP DATABASE jobs TO '${directory}'`]);
    assert.equal(backup.status, 0, backup.err);
    assert.match(
      backup.out,
      /^Backed up 2 table\(s\) and view\(s\): \d+ files, \d+ bytes in \/\S+\/backup, [\d.]+ s$/m,
    );
    truncateSync(join(directory, 'data', '000001'), 10);
    const failed = kalam(['-c', `RESTORE DATABASE jobs FROM '${directory}'`, '-c', 'SELECT 1']);
    assert.equal(failed.status, 1);
    assert.match(failed.out + failed.err, /RS-\w+: failed, the backup in .* is corrupt: file data\/000001/);
    const verified = kalam(['-c', `VERIFY BACKUP FROM '${directory}'`]);
    assert.equal(verified.status, 1);
    assert.match(verified.out + verified.err, /VB-\w+: failed, the backup in .* is corrupt: file data\/000001/);
    const unknownUser = kalam(['-c', `RESTORE USER 'missing' FROM '${directory}'`]);
    assert.equal(unknownUser.status, 1);
    assert.match(unknownUser.out + unknownUser.err, /failed, .*(corrupt|has no rows of user "missing")/);
  });
  test("a user who cannot read system.jobs gets only the statement's result", async () => {
    await server.createUser('robot', 'service');
    await insertRows('jobs.a', 1);
    const r = kalam(['--user', 'robot', '--password', 'Long-Enough-7!', '-c', '\\use jobs', '-c', '\\flush']);
    assert.equal(r.status, 0, r.err);
    assert.match(r.out, /Storage flush started for 1 table\(s\) in namespace 'jobs'\. Job IDs: \[FL-/);
  });
  test('Ctrl+C leaves the jobs running, and \\jobs lists them', async () => {
    const root = server.root();
    const directory = join(server.dir, 'away');
    mkdirSync(directory);
    await root.all(`CREATE STORAGE away TYPE filesystem NAME 'away' PATH '${directory}'; CREATE NAMESPACE stuck;
      CREATE TABLE stuck.t (id INT PRIMARY KEY, body TEXT) WITH (TYPE='SHARED', STORAGE_ID='away')`);
    await insertRows('stuck.t', 1);
    renameSync(directory, `${directory}-moved`);
    writeFileSync(directory, 'a file in place of the directory makes the flush retry indefinitely');
    const child = spawn(cliBinary, ['-p', String(server.port), '-c', '\\use stuck', '-c', '\\flush'], {
      env: cleanEnv(server.dir),
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    let out = '';
    child.stdout.on('data', (d) => (out += d));
    const ended = new Promise<number | null>((done) => child.once('close', done));
    const state = async () =>
      (await root.objects("SELECT status FROM system.jobs WHERE idempotency_key = 'flush-stuck-t'"))[0]?.status;
    await eventually(async () => assert.equal(await state(), 'retrying'));
    assert.match(onTerminal('\\jobs').stdout, /│ FL-[0-9a-f]{12} │ retrying/);
    // The child knows of the job only once it polls, and no other client runs statements.
    const statements = async () =>
      (await scrape(server.url, { authorization: `Bearer ${root.token}` })).get('statements_total');
    const earlier = await statements();
    await eventually(async () => assert.ok((await statements()) > earlier));
    child.kill('SIGINT');
    assert.equal(await ended, 130);
    assert.match(out, /^1 job is still running in the background/m);
    // A second flush must be skipped even after a rename, because two flushes of one table would archive its rows
    // twice.
    await root.all('ALTER TABLE stuck.t RENAME TO u');
    assert.match(await root.message('STORAGE FLUSH TABLE stuck.u'), /skipped: .* is already queued or running/);
    rmSync(directory);
    renameSync(`${directory}-moved`, directory);
    await eventually(async () => assert.equal(await state(), 'completed'));
  });
  test('\\jobs shows running jobs with a progress bar above finished jobs', { list: 'qualify' }, async () => {
    const bar = /running[^\n]*[█░]{20} +\d+ %[^]*completed/;
    let shown = '';
    for (let i = 0; i < 10 && !bar.test(shown); i++) {
      // retry, because the flush can finish before the jobs are listed
      await insertRows('jobs.a', 300_000);
      await server.root().message('STORAGE FLUSH TABLE jobs.a');
      await eventually(async () =>
        assert.equal(await server.root().value("SELECT count(*) FROM system.jobs WHERE status = 'queued'"), '0'),
      );
      shown = onTerminal('\\jobs').stdout;
    }
    assert.match(shown, bar);
  });
});
