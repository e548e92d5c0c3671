// Joins Realtime channels through supabase-js, or through a plain WebSocket for what that client cannot send.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mock } from 'node:test';
import type { RealtimeChannel, SupabaseClient } from '@supabase/supabase-js';
import WebSocket from 'ws';
import { eventually } from './random.js';
import { publishableKey } from './supabase.js';

/** Subscribes, and returns the list that receives the channel's later states. Rejects with the server's reason. */
export async function join(channel: RealtimeChannel): Promise<string[]> {
  const states: string[] = [];
  await channel.socket.setAuth();
  await new Promise<void>((resolve, reject) => {
    channel.subscribe((state, error) => {
      states.push(state);
      return state === 'SUBSCRIBED' ? resolve() : reject(error);
    });
  }).catch(async (error) => {
    await channel.unsubscribe();
    throw error;
  });
  states.shift();
  return states;
}

let channels = 0;

/** Collects the operation, the new row and the old row of each change. */
export async function watch(client: SupabaseClient, table: string, options: object = {}) {
  const events: [string, Record<string, unknown>, object][] = [];
  const channel = client
    .channel(`changes-${channels++}`)
    .on('postgres_changes', { event: '*', schema: 'public', table, ...options }, (change) => {
      events.push([change.eventType, change.new, change.old]);
    });
  return { channel, events, states: await join(channel), ids: () => events.map(([, row]) => row.id) };
}

export const becomes = (actual: () => unknown, expected: unknown) =>
  eventually(async () => assert.deepEqual(await actual(), expected));

/** Leaves all channels. The client never cancels its timeout for that, which must not keep the process alive. */
export async function disconnect(clients: SupabaseClient[]): Promise<void> {
  const timers = mock.method(globalThis, 'setTimeout');
  await Promise.all(clients.map((client) => client.removeAllChannels()));
  for (const call of timers.mock.calls) {
    call.result?.unref();
  }
  timers.mock.restore();
}

/** Opens a connection of version 1.0.0, whose messages have no join_ref. */
export async function openSocket(server: { url: string }, query = `apikey=${publishableKey}`, options = {}) {
  const ws = new WebSocket(`${server.url}/realtime/v1/websocket?${query}`, options);
  const messages: ReturnType<typeof JSON.parse>[] = [];
  ws.on('message', (data) => messages.push(JSON.parse(String(data))));
  await once(ws, 'open');

  let refs = 0;
  const find = (key: string, value: string) =>
    eventually(() => messages.find((m) => m[key] === value)?.payload ?? assert.fail(`no ${key} ${value}`));
  function send(event: string, payload: object, name = 'room'): string {
    ws.send(JSON.stringify({ topic: `realtime:${name}`, event, payload, ref: `${++refs}` }));
    return `${refs}`;
  }
  function subscribe(access_token: string | undefined, table: string, name?: string) {
    const config = { postgres_changes: [{ event: '*', schema: 'public', table }] };
    return find('ref', send('phx_join', { access_token, config }, name));
  }
  const ids = () => messages.filter((m) => m.event === 'postgres_changes').map((m) => m.payload.data.record.id);
  return { ws, messages, find, send, subscribe, ids };
}
