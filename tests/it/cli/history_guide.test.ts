// Runs the steps of examples/import-history/README.md on both templates. The exports in exports/ are invented samples.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { after, before } from 'node:test';
import type { Client } from '../lib/http.js';
import { Server, cleanEnv, cliBinary } from '../lib/server.js';
import { test } from '../lib/test.js';

const source = (path: string) => join(import.meta.dirname, '../../..', path);
const STRICT = 'set -eo pipefail\n';
let server: Server, root: Client;
before(async () => {
  server = await Server.start();
  root = server.root();
});
after(() => server.stop());

async function migrate(directory: string): Promise<void> {
  for (const name of readdirSync(source(directory)).filter((one) => /^\d/.test(one))) {
    await root.all(readFileSync(source(join(directory, name)), 'utf8'));
  }
}

type Shell = (script: string) => { status: number | null; stdout: string; stderr: string };

/** Runs the examples of a section in a copy of its export. Calls `load` instead of running the one that loads the files. */
async function follow(heading: string, load: (script: string, shell: Shell) => Promise<void>): Promise<string> {
  const section = readFileSync(source('examples/import-history/README.md'), 'utf8').split(`\n## ${heading}\n`)[1];
  const cwd = join(server.dir, heading);
  cpSync(join(import.meta.dirname, 'exports', heading.toLowerCase()), cwd, { recursive: true });
  const env = { ...cleanEnv(server.dir), PATH: `${dirname(cliBinary)}:${process.env.PATH}`, KALAMDB_URL: server.url };
  const run = (program: string, script: string) => spawnSync(program, ['-c', script], { cwd, env, encoding: 'utf8' });
  const blocks = [...section.split('\n## ')[0].matchAll(/^```(sql|sh)\n([^]*?)^```/gm)];
  let lastOutput = '';
  for (const [i, [, kind, text]] of blocks.entries()) {
    if (i === 1) {
      await load(text, (script) => run('bash', script));
      continue;
    }
    const { status, stdout, stderr } = kind === 'sh' ? run('bash', STRICT + text) : run(cliBinary, text);
    assert.equal(status, 0, `${text}\n${stderr}`);
    lastOutput = stdout;
  }
  return lastOutput;
}

const queued = async (topic: string) => (await root.rows(`CONSUME FROM ${topic} FROM EARLIEST`)).length;

test('a Slack export becomes rooms without unread messages', async () => {
  await migrate('examples/team-chat/migrations');
  const [alice, bob] = [await server.createUser('alice'), await server.createUser('bob')];
  const dan = await server.createUser('dan');
  await root.all(`ALTER USER 'alice' SET EMAIL 'alice@example.org'; ALTER USER 'bob' SET EMAIL 'bob@example.org';
    ALTER USER 'dan' SET EMAIL 'dan@example.org'; INSERT INTO team.people VALUES ('alice', 'Ali')`);
  const lastOutput = await follow('Slack', async (script, shell) => {
    // One channel's statement fails, and the loop continues. Its rows must not be loaded into another room.
    const room = 4242;
    await root.ok(`INSERT INTO slack.channels VALUES ('C2', 'random', 'U1', '["U1"]', ${room})`);
    shell(`kalam() { [[ $2 != *' ${room}' ]] && command kalam "$@"; }\n${script}`);
    const loaded = "SELECT count(*)::int FROM slack.messages WHERE text = 'Same time, other channel'";
    assert.equal(await root.value(loaded), 0);
    assert.equal(shell('kalam import random/*.json slack.messages --skip-column "*"').status, 1);

    const { status, stdout, stderr } = shell(STRICT + script);
    assert.equal(status, 0, stderr);
    assert.doesNotMatch(stdout + stderr, /is skipped/);
    assert.match(stderr, /no directory for the channel quiet/);
    assert.equal((await alice.sql('SELECT * FROM slack.messages')).error?.sqlstate, '42501');
  });
  assert.match(lastOutput, /builds/); // the only room without a member
  assert.doesNotMatch(lastOutput, /notes|general/);

  const messages = `SELECT concat_ws('|', m.number, m.sender, m.sent_at, q.number, nullif(m.edited, false), m.body)
    FROM team.messages m LEFT JOIN team.messages q ON q.id = m.reply_to JOIN team.rooms r ON r.id = m.room
    WHERE r.name = $1 ORDER BY m.id`;
  assert.deepEqual((await bob.rows(messages, ['general'])).flat(), [
    '1|bob|2023-05-01 09:01:00.0002|Q&A at 3, @Ali? Type &lt; for <.',
    '2|alice|2023-05-01 09:02:00.0003|1|t|Yes, see [the agenda](https://example.org/?a=1&b=2) in #random',
    '3|slack:U3|2023-05-01 09:02:00.0004|**Carol:** @here @assistant, summarize https://example.org/notes',
    '4|slack:Deploys|2024-06-02 09:00:00.0001|**Deploys:** Version 2 is live',
    '5|dan|2024-06-02 09:01:00.123456|[file: plan.pdf] [file: unavailable]',
    '6|bob|2024-06-02 09:02:00.0001|1|A year later:\nthanks, @Carol 🎉',
  ]);
  assert.deepEqual(await alice.rows(messages, ['random']), [
    ['1|alice|2023-05-01 09:01:00.0002|Same time, other channel'],
  ]);
  const bodies = 'SELECT body FROM team.messages m JOIN team.rooms r ON r.id = m.room WHERE r.name = $1 ORDER BY m.id';
  assert.deepEqual((await dan.rows(bodies, ["dan's notes"])).flat(), [
    'Run \n```\nif (a < b) {\n  x = *p* 2;\n}\n```\n **now**, not `*later*` or 2 * 3 * 4',
    '#random #random #gone #unknown @devs @group',
    '[attachment: Ask @Bobby]',
    'https://example.org/2',
    '[file: unavailable]',
    '**Erin:** Hello',
  ]);
  assert.deepEqual(await root.rows(bodies, ['builds']), [['**CI:** [attachment: Build 12 failed]']]);
  assert.equal(await root.value('SELECT count(*)::int FROM team.messages'), 14);
  assert.deepEqual([await queued('team.questions'), await root.rows('SELECT * FROM team.mentions')], [0, []]);

  const inbox = `SELECT r.name, (l.number - m.start)::int, l.preview FROM team.members m
    JOIN team.rooms r ON r.id = m.room JOIN team.latest l USING (room) WHERE user_id = 'alice' ORDER BY l.message DESC`;
  const random = ['random', 0, 'Same time, other channel'];
  assert.deepEqual(await alice.rows(inbox), [['general', 0, 'A year later:\nthanks, @Carol 🎉'], random]);
  await bob.ok("INSERT INTO team.messages (room, body) SELECT id, 'Hi, @assistant' FROM team.rooms");
  assert.deepEqual(await alice.rows(inbox), [['general', 1, 'Hi, @assistant'], random]);
  assert.match(String((await bob.rows(messages, ['general'])).at(-1)), /^7\|bob\|.*Hi, @assistant$/);
  assert.equal(await queued('team.questions'), 1);
  assert.equal(await bob.value('SELECT team.find_admin(id) FROM team.rooms'), 'bob');
});

test('a ChatGPT export becomes conversations that the next prompt continues', async () => {
  await migrate('examples/common/assistant/migrations');
  const ada = await server.createUser('ada');
  await follow('ChatGPT', async (script, shell) => {
    const { status, stderr } = shell(script);
    assert.equal(status, 0, stderr);
    assert.equal((await ada.sql('SELECT * FROM chatgpt.conversations')).error?.sqlstate, '42501');
  });

  assert.deepEqual(await ada.rows('SELECT title, updated_at::text FROM app.conversations ORDER BY updated_at DESC'), [
    ['A weekend in Lisbon', '2024-06-02 09:00:00.25'],
    ['Untitled', '2023-05-01 09:00:00'],
    ['Oslo', '2020-09-13 12:26:40'],
  ]);
  const turns = `SELECT p.parts -> 0 ->> 'text', q.position::int, r.parts -> 0 ->> 'text', r.status
    FROM app.prompts p JOIN app.replies r ON r.prompt = p.id LEFT JOIN app.prompts q ON q.id = p.parent
    ORDER BY p.conversation DESC, p.position`;
  const imported = [
    ['Is it cold?', null, 'Yes, in Oslo. Wear a hat.', 'done'],
    ['Draw it', 1, '[attachment]', 'done'],
    ['Say "hi"', null, 'Hi!', 'done'],
    ['Plan a weekend in Lisbon', null, 'Start in **Alfama**.', 'done'],
    ['[attachment]\nWhat does this cost?', 1, 'I will add it up.\n\nIt costs 42 €.', 'done'],
    ['Thanks', 2, null, 'stopped'],
  ];
  assert.deepEqual(await ada.rows(turns), imported);
  assert.equal(await queued('app.work'), 0);

  await ada.ok(`INSERT INTO app.prompts (id, conversation, parts)
    VALUES ('next', '11111111-1111-4111-8111-111111111111', '[{"type": "text", "text": "And Porto?"}]')`);
  assert.deepEqual(await ada.rows(turns), [...imported, ['And Porto?', 3, null, 'running']]);
  assert.equal(await queued('app.work'), 1);
});

test('the steps for ChatGPT import damaged conversations, and report what they omit', async () => {
  await root.all("EXECUTE AS USER 'ada' (DELETE FROM app.conversations WHERE true)");
  const node = (parent: string | null, role: string, text: string, create_time = 1) => ({
    parent,
    message: { author: { role }, create_time, content: { content_type: 'text', parts: [text] } },
  });
  const conversation = (n: number, title: string, current_node: string | null, mapping: object) => ({
    id: `ffffffff-0000-4000-8000-00000000000${n}`,
    update_time: 1767583930,
    title,
    current_node,
    mapping,
  });
  const conversations = [
    conversation(1, 'Leaf', null, {
      a: node(null, 'user', 'the \0nal \ud83d'),
      b: node('a', 'assistant', 'Old', 2),
      c: node('a', 'assistant', 'New', 3),
    }),
    conversation(2, 'Long', 'gone', { a: node(null, 'user', 'x'.repeat(100_001)) }),
    conversation(3, 'Empty', null, {}),
  ];
  const report = await follow('ChatGPT', async (script, shell) => {
    writeFileSync(join(server.dir, 'ChatGPT', 'conversations-1.json'), JSON.stringify(conversations));
    const { status, stderr } = shell(script);
    assert.equal(status, 0, stderr);
  });

  const turns = `SELECT left(p.parts -> 0 ->> 'text', 10), length(p.parts -> 0 ->> 'text'), r.parts -> 0 ->> 'text'
    FROM app.prompts p JOIN app.replies r ON r.prompt = p.id WHERE p.id LIKE 'ffffffff%' ORDER BY p.id`;
  assert.deepEqual(await root.rows(`EXECUTE AS USER 'ada' (${turns})`), [
    ['the \ufffdnal \ufffd', 10, 'New'],
    ['x'.repeat(10), 100_000, null],
  ]);
  for (const line of [
    /Leaf.*no current node/,
    /Leaf.*omits 1 assistant text/,
    /Long.*cut from 100001/,
    /Empty.*no messages/,
  ]) {
    assert.match(report, line);
  }
});
