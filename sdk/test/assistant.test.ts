// Runs examples/assistant in two browser pages, with a scripted HTTP server in place of the language model. Set
// KL_FILM=docs/pictures to save a screenshot of both pages at each step.
//
// Options: { list: 'test-long' }
// Also in test-long and qualify: features
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { after, before, test } from 'node:test';
import type { Browser, Page } from 'playwright-core';
import type { Message, Tool } from '../../examples/assistant/model.js';
import { eventually } from '../../tests/it/lib/random.js';
import { Server } from '../../tests/it/lib/server.js';
import { openBrowser } from './lib/browser.js';
import { startExample, type Example } from './lib/example.js';

const write = (reason: string, ...all: string[]) => ({ reason, statements: all.map((sql) => ({ sql })) });
const steps: { text: string; tool?: string; args?: object }[] = [
  { text: 'Let me read them first.', tool: 'query', args: { sql: 'SELECT id, folder, title, body FROM notes' } },
  {
    text: 'One note is empty, one is a copy, and two are the same shopping list.',
    tool: 'write',
    args: write(
      'Remove an empty note and a copy, and merge the shopping lists',
      `DELETE FROM notes WHERE title IN ('asdf', 'q3 plan (copy)', 'milk eggs', 'also buy')`,
      `INSERT INTO notes (folder, title, body) VALUES ('Home', 'Shopping', 'Milk, eggs, coffee, olive oil, lemons')`,
    ),
  },
  {
    text: 'The rest goes into folders.',
    tool: 'write',
    args: write(
      'Sort the notes into folders, with clear titles',
      `UPDATE notes SET folder = 'Lisbon', title = 'Flight' WHERE title = 'LISBON FLIGHT'`,
      `UPDATE notes SET folder = 'Lisbon', title = 'Hotel' WHERE title = 'hotel??'`,
      `UPDATE notes SET folder = 'Work', title = initcap(title) WHERE title IN ('q3 plan', 'standup notes')`,
      `UPDATE notes SET folder = 'Home', title = 'Dentist' WHERE title = 'dentist'`,
    ),
  },
  { text: 'Done: nine notes are now six, in Home, Lisbon and Work.' },
];
const replyAfter = (n: number) =>
  steps
    .slice(0, n)
    .map(({ text }) => text)
    .join('\n\n');

/** If set, the fake model pauses after sending the text of step `step`, until the promise `until` resolves. */
let pause: { step: number; until: Promise<void> } | undefined;
const received: Message[] = [];
const model = createServer(async (request, response) => {
  const { messages, tools } = (await json(request)) as { messages: Message[]; tools: { function: Tool }[] };
  const step = messages.slice(messages.findLastIndex(({ role }) => role === 'user')).filter((m) => m.tool_calls).length;
  const { text, tool, args } = steps[step]!;
  received.push(messages.at(-1)!);
  const send = (delta: object) => response.write(`data: ${JSON.stringify({ choices: [{ delta }] })}\n\n`);
  text.split(/(?= )/).forEach((content) => send({ content }));
  await (pause?.step === step && pause.until);
  if (tools.some((offered) => offered.function.name === tool)) {
    send({ tool_calls: [{ index: 0, id: `call${step}`, function: { name: tool } }] });
    JSON.stringify(args)
      .match(/.{1,20}/g)!
      .forEach((part) => send({ tool_calls: [{ index: 0, function: { arguments: part } }] }));
  }
  response.end('data: [DONE]\n\n');
});

let browser: Browser;
let server: Server;
let example: Example;
let laptop: Page;
let phone: Page;
const pageErrors: string[] = [];

before(async () => {
  await once(model.listen(0, '127.0.0.1'), 'listening');
  [browser, server] = await Promise.all([openBrowser(), Server.start()]);
  example = await startExample('assistant', server, {
    MODEL_URL: `http://127.0.0.1:${(model.address() as AddressInfo).port}`,
  });
  [laptop, phone] = (await Promise.all(
    [1000, 420].map(async (width) => {
      const page = await browser.newPage({ viewport: { width, height: 700 }, reducedMotion: 'reduce' });
      page.on('pageerror', (error) => pageErrors.push(String(error)));
      await page.goto(example.url);
      return page;
    }),
  )) as [Page, Page];
});
after(async () => {
  example.stop();
  model.close();
  await Promise.all([browser.close(), server.stop()]);
  assert.deepEqual(pageErrors, []);
});

async function screenshot(name: string): Promise<void> {
  if (process.env.KL_FILM) {
    const shots = await Promise.all([laptop, phone].map((page) => page.screenshot()));
    const frame = await browser.newPage({ viewport: { width: 1492, height: 748 } });
    await frame.setContent(
      '<body style="margin: 24px; display: flex; gap: 24px; background: #d9dae6">' +
        shots
          .map((png) => `<img style="border-radius: 14px" src="data:image/png;base64,${png.toString('base64')}">`)
          .join(''),
    );
    await frame.screenshot({ path: join(process.env.KL_FILM, `assistant-${name}.png`) });
    await frame.close();
  }
}

const bothShow = (selector: string, ...texts: string[]) =>
  Promise.all(
    [laptop, phone].map((page) =>
      eventually(async () => assert.deepEqual(await page.locator(selector).allTextContents(), texts)),
    ),
  );
const stored = () =>
  server.root().objects(`EXECUTE AS USER 'nora' (SELECT id, folder, title, body FROM desk.notes ORDER BY id)`);
async function sendPrompt(): Promise<void> {
  await laptop.getByLabel('Ask').fill('Tidy up my notes');
  await laptop.getByLabel('Ask').press('Enter');
}
const untidy = [
  'milk eggs',
  'LISBON FLIGHT',
  'asdf',
  'q3 plan',
  'also buy',
  'hotel??',
  'dentist',
  'q3 plan (copy)',
  'standup notes',
];
const tidy = ['Dentist', 'Shopping', 'Flight', 'Hotel', 'Q3 Plan', 'Standup Notes'];

test("both pages show the assistant's changes, and an undo in one page reverts both", async () => {
  await bothShow('h3', ...untidy);
  await screenshot('before');
  const original = await stored();

  let resume = () => {};
  pause = { step: 2, until: new Promise((done) => (resume = done)) };
  await sendPrompt();
  await bothShow('[aria-busy]', replyAfter(3));
  await phone.reload();
  await bothShow('[aria-busy]', replyAfter(3));
  await bothShow('[role=status] b', '5 notes');
  await screenshot('working');
  assert.match(received[1]!.content, /the one in Alfama/);

  resume();
  await bothShow('h3', ...tidy);
  await bothShow('.answer:not([aria-busy])', replyAfter(4));
  await bothShow('[role=status] b', '10 notes');
  await screenshot('tidy');

  await phone.getByRole('button', { name: 'Undo' }).click();
  await bothShow('h3', ...untidy);
  await bothShow('[role=status]');
  await bothShow('.answer', replyAfter(4));
  await screenshot('undone');
  assert.deepEqual(await stored(), original);
  assert.deepEqual(
    await server.root().objects(`EXECUTE AS USER 'nora' (
    SELECT tool, reason FROM system.calls WHERE token_name = 'assistant' ORDER BY call_id)`),
    steps.slice(0, 3).map(({ tool, args }) => ({ tool, reason: (args as { reason?: string }).reason ?? null })),
  );
});

test('an undo skips a note that its owner has edited since', async () => {
  await sendPrompt();
  await bothShow('h3', ...tidy);
  await laptop.getByLabel('Dentist').fill('moved to Thursday');
  await laptop.getByLabel('Dentist').blur();
  await eventually(async () => assert.equal(await phone.getByLabel('Dentist').inputValue(), 'moved to Thursday'));

  await phone.getByRole('button', { name: 'Undo' }).click();
  await bothShow('h3', 'Dentist', ...untidy.filter((title) => title !== 'dentist'));
  await phone.getByText('Undone, except for 1 note that you have edited since').waitFor();
});

test('the chat shows an error when the model is unreachable', async () => {
  model.close().closeAllConnections();
  await sendPrompt();
  await phone.getByText('cannot reach the model at MODEL_URL').waitFor();
});
