// A chat whose rooms are private Supabase channels, and a plain client for them.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import type { Client } from './http.js';
import { eventually } from './random.js';
import { openSocket } from './realtime.js';
import type { Server } from './server.js';
import { supabaseConfig } from './supabase.js';

export const chatConfig = { ...supabaseConfig, 'supabase.user_sql': true };

/** Members receive and send in their rooms, and a trigger broadcasts each change of a post. */
export const chatSchema = `
  CREATE TABLE members (member UUID, room TEXT, PRIMARY KEY (member, room));
  CREATE POLICY own ON members FOR SELECT TO authenticated USING (member = auth.uid());
  CREATE POLICY listen ON "realtime"."messages" FOR SELECT TO authenticated USING (EXISTS (
    SELECT member FROM members WHERE member = (SELECT auth.uid()) AND room = (SELECT realtime.topic())
      AND realtime.messages.extension IN ('broadcast', 'presence')));
  CREATE POLICY speak ON "realtime"."messages" FOR INSERT TO authenticated WITH CHECK (EXISTS (
    SELECT member FROM members WHERE member = (SELECT auth.uid()) AND room = (SELECT realtime.topic())
      AND realtime.messages.extension IN ('broadcast', 'presence')));
  CREATE TABLE posts (id INT PRIMARY KEY, room TEXT, version INT DEFAULT 0);
  CREATE POLICY everyone ON posts TO authenticated USING (true);
  CREATE FUNCTION announce() RETURNS trigger SECURITY DEFINER LANGUAGE plpgsql SET search_path = '' AS $$ BEGIN
    PERFORM realtime.broadcast_changes(coalesce(NEW.room, OLD.room)::text, TG_OP, TG_OP, TG_TABLE_NAME, TG_TABLE_SCHEMA,
      NEW, OLD);
    RETURN NULL;
  END $$;
  CREATE TRIGGER announce AFTER INSERT OR UPDATE OR DELETE ON posts FOR EACH ROW EXECUTE FUNCTION announce()`;

export async function createChat(server: Server): Promise<void> {
  await eventually(() => server.root().ok('SELECT FROM realtime.messages'));
  await server.root().all(chatSchema);
}

export async function createMember(server: Server, ...rooms: string[]): Promise<Client> {
  const user = await server.createUser(randomUUID());
  for (const room of rooms) {
    await server.root().ok('INSERT INTO members VALUES ($1, $2)', [user.user, room]);
  }
  return user;
}

/** Opens a connection, and requests a channel, which is private by default. */
export async function request(server: Server, user: Client | undefined, topic: string, config: object = {}) {
  const socket = await openSocket(server);
  const join = { access_token: user?.token, config: { private: true, broadcast: { ack: true }, ...config } };
  const reply = await socket.find('ref', socket.send('phx_join', join, topic));
  const payloads = (event: string) => socket.messages.filter((m) => m.event === event).map((m) => m.payload);
  const push = (event: string, payload: object) => socket.find('ref', socket.send(event, payload, topic));
  return {
    socket,
    reply,
    payloads,
    push,
    received: () => payloads('broadcast').map((message) => message.payload),
    errors: () => payloads('phx_error').map((error) => error.reason),
    broadcast: (payload: unknown, event = 'e') => push('broadcast', { type: 'broadcast', event, payload }),
    track: (payload: object) => push('presence', { event: 'track', payload }),
  };
}
export type Channel = Awaited<ReturnType<typeof request>>;

/** Does the same, and asserts that the join succeeds. */
export async function enter(...args: Parameters<typeof request>): Promise<Channel> {
  const channel = await request(...args);
  assert.equal(channel.reply.status, 'ok', JSON.stringify(channel.reply));
  return channel;
}
