// Tests examples/agent, a chat whose worker receives questions through a topic. It is started as its README describes.
import assert from 'node:assert/strict';
import { spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { after, before, test } from 'node:test';
import { adjustableClock } from '../lib/clock.js';
import type { Client } from '../lib/http.js';
import { eventually } from '../lib/random.js';
import { Server, build, cleanEnv } from '../lib/server.js';

const script = new URL('../../../examples/agent/start.sh', import.meta.url).pathname;
const workers: ChildProcess[] = [];
const clock = adjustableClock();
let server: Server;
before(async () => {
  server = await Server.start({ env: clock.env });
});
after(async () => {
  workers.forEach(kill);
  await server.stop();
});

function start(): ChildProcess {
  const env = cleanEnv(server.dir, { KALAMDB_URL: server.url, KALAMDB_BUILD: build });
  const worker = spawn(script, { env, stdio: ['ignore', 'ignore', 'inherit'], detached: true });
  workers.push(worker);
  return worker;
}
function kill(worker: ChildProcess): void {
  if (worker.exitCode === null && worker.signalCode === null) {
    process.kill(-worker.pid!, 'SIGKILL'); // a negative PID also kills the worker's child processes
  }
}

const postQuestion = (user: Client, question: string) =>
  user.ok("INSERT INTO agent.messages (conversation_id, role_id, content) VALUES (1, 'user', $1)", [question]);
async function expectAnswers(user: Client, ...questions: string[]): Promise<void> {
  await eventually(async () => {
    const rows = await user.rows("SELECT content FROM agent.messages WHERE role_id = 'assistant'");
    const answered = rows.map(([text]) => /"(.*)"/.exec(text as string)![1]);
    assert.deepEqual(answered.sort(), questions.sort());
  });
}

test('each message gets exactly one answer, even if workers are killed', async () => {
  const first = start();
  await eventually(() => server.root().ok('CONSUME FROM agent.questions'));
  const ann = await server.createUser('ann');
  const bob = await server.createUser('bob');
  await postQuestion(ann, 'Can you check my invoice?');
  await postQuestion(bob, 'Hello');
  await expectAnswers(ann, 'Can you check my invoice?');
  await expectAnswers(bob, 'Hello');
  // Messages that were in flight when a worker died are redelivered to another worker.
  await server.root().ok('ALTER TOPIC agent.questions SET (visibility_timeout_seconds = 600)');
  kill(first);
  await once(first, 'exit');
  await postQuestion(ann, 'Are you there?');
  await clock.advance({ minutes: 11 }, server);
  start();
  start();
  await postQuestion(bob, 'And you?');
  await expectAnswers(ann, 'Can you check my invoice?', 'Are you there?');
  await expectAnswers(bob, 'Hello', 'And you?');
  const left = await server.root().objects('SELECT count(*) AS n FROM agent.messages');
  assert.deepEqual(left, [{ n: '0' }], "the worker writes only to the users' partitions");
});
