// Checks the route `suggest` with each kind of runtime and handler. It needs no database.
import assert from 'node:assert/strict';
import { CopilotRuntime, CopilotSseRuntime, createCopilotRuntimeHandler } from '@copilotkit/runtime/v2';
import { KalamRunner, rejectSuggestions } from '@kalamdb/ai/copilotkit';
import { Auth, createClient } from '@kalamdb/client';
import { agents } from './app.js';

const db = createClient({ url: 'http://db.invalid', auth: Auth.jwt('unused') });
const messages = [{ id: 'm', role: 'user', content: 'id' }];
const input = { threadId: 't', runId: 'r', messages, tools: [], context: [], state: {} };
const envelope = { method: 'agent/suggest', params: { agentId: 'default' }, body: input };
const requestOf = (path: string, body: object) =>
  new Request(`http://app.invalid${path}`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(body),
  });
async function statusOf(options: Parameters<typeof createCopilotRuntimeHandler>[0], path: string, body: object) {
  const response = await createCopilotRuntimeHandler(options)(requestOf(path, body));
  await response.text();
  return response.status;
}

const runtime = new CopilotRuntime({ agents, runner: new KalamRunner(db) });
assert.equal(await statusOf({ runtime }, '/api/agent/default/suggest/', input), 403);
assert.equal(await statusOf({ runtime, mode: 'single-route' }, '/api', envelope), 403);
assert.equal(await statusOf({ runtime, mode: 'single-route' }, '/api', { method: 'info' }), 200);

// The application's middleware still runs, and the check applies to its result.
const beforeRequestMiddleware = () => requestOf('/api', envelope);
const rewriting = new CopilotRuntime({ agents, runner: new KalamRunner(db), beforeRequestMiddleware });
assert.equal(await statusOf({ runtime: rewriting, mode: 'single-route' }, '/api', { method: 'info' }), 403);

// A runtime with another runner is unchanged.
assert.equal(await statusOf({ runtime: new CopilotRuntime({ agents }) }, '/agent/default/suggest', input), 200);

// Another class of runtime needs the hook.
const runner = new KalamRunner(db);
const other = new CopilotSseRuntime({ agents, runner });
await statusOf({ runtime: other, mode: 'single-route' }, '/api', { method: 'info' });
await assert.rejects(runner.isRunning({ threadId: 't' }), /rejectSuggestions/);
const hooks = { onBeforeHandler: rejectSuggestions };
assert.equal(await statusOf({ runtime: other, hooks }, '/agent/default/suggest', input), 403);
await assert.rejects(runner.isRunning({ threadId: 't' }), /identifyUser/);
