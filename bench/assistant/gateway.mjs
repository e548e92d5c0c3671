// The peer's WebSocket gateway. It is plain JavaScript, so that no compiler adds to its memory.
//
// A page first sends { token }, and then requests with a `type`, of which all but `ping` receive a response with
// their `id`. Each user has a Redis channel, whose messages the gateway forwards to the user's pages without parsing
// them. Pages read a reply's stream only to resume it. The name of the channel and the stream's key contain the
// authenticated user, and PostgreSQL enforces row-level security.
import { createHmac, timingSafeEqual } from 'node:crypto';
import { createServer } from 'node:http';
import { createRequire } from 'node:module';

const { MODULES, PORT, SECRET, POSTGRES_DIR, REDIS_SOCKET } = process.env;
const require = createRequire(`${MODULES}/`);
const Redis = require('ioredis');
const pg = require('pg');
const { WebSocketServer } = require('ws');

const UNAUTHENTICATED = 4401;
const AS_TEXT = { binary: false };
const PONG = Buffer.from('{}');

process.title = 'gateway';
const pool = new pg.Pool({ host: POSTGRES_DIR, database: 'postgres', user: 'gateway', max: 4, idleTimeoutMillis: 0 });
const redis = new Redis(REDIS_SOCKET);
const subscriber = new Redis(REDIS_SOCKET);
const call = async (name, text, values) => (await pool.query({ name, text, values })).rows;

/** The open sockets of each user, and the promise of the subscription to the user's channel. */
const channels = new Map();
subscriber.on('messageBuffer', (user, message) => {
  for (const socket of channels.get(user.toString())?.sockets ?? []) socket.send(message, AS_TEXT);
});

/** Returns the claims of a JWT with an HS256 signature. Throws if it is invalid or has expired. */
function verify(token) {
  const [header, payload, signature] = token.split('.');
  const expected = createHmac('sha256', SECRET).update(`${header}.${payload}`).digest();
  if (!timingSafeEqual(expected, Buffer.from(signature, 'base64url'))) throw new Error('invalid signature');
  const claims = JSON.parse(Buffer.from(payload, 'base64url'));
  if (!(claims.exp * 1000 > Date.now())) throw new Error('the token has expired');
  return claims;
}

/** Authenticates a socket, and adds it to its user's channel until it closes. */
function join(socket, token) {
  const { sub: user, exp } = verify(token);
  const expiry = setTimeout(() => socket.close(UNAUTHENTICATED), exp * 1000 - Date.now());
  const channel = channels.getOrInsertComputed(user, () => ({ sockets: new Set(), ready: subscriber.subscribe(user) }));
  channel.sockets.add(socket);
  socket.on('close', () => {
    clearTimeout(expiry);
    channel.sockets.delete(socket);
    if (channel.sockets.size > 0) return;
    channels.delete(user);
    subscriber.unsubscribe(user);
  });
  return user;
}

async function handle(socket, user, request) {
  const { id, conversation } = request;
  // A change after a read must reach the page through the channel.
  await channels.get(user).ready;
  if (request.type === 'load') {
    const values = [user, conversation, request.after];
    const messages = await call('load', 'SELECT * FROM load_messages($1, $2, $3)', values);
    socket.send(JSON.stringify({ id, conversation, messages }));
  } else if (request.type === 'send') {
    const { body } = request;
    const [row] = await call('send', 'SELECT send_prompt($1, $2, $3) AS id', [user, conversation, body]);
    socket.send(JSON.stringify({ id }));
    await redis.publish(user, JSON.stringify({ conversation, messages: [{ id: row.id, role: 'user', body }] }));
  } else if (request.type === 'resume') {
    const entries = await redis.xrange(`${user}:${request.prompt}`, `1-${request.index}`, '+');
    for (const [, [, batch]] of entries) socket.send(batch);
    socket.send(JSON.stringify({ id }));
  } else {
    throw new Error('unknown request');
  }
}

const server = createServer((_, response) => response.end());
new WebSocketServer({ server, maxPayload: 1 << 20, clientTracking: false }).on('connection', (socket) => {
  let user;
  socket.on('error', () => socket.terminate());
  socket.on('message', (data) => {
    try {
      const request = JSON.parse(data);
      if (user === undefined) {
        user = join(socket, request.token);
      } else if (request.type === 'ping') {
        socket.send(PONG, AS_TEXT);
      } else {
        handle(socket, user, request).catch(({ message }) =>
          socket.send(JSON.stringify({ id: request.id, error: message })),
        );
      }
    } catch {
      socket.close(UNAUTHENTICATED);
    }
  });
});
server.listen(Number(PORT), '127.0.0.1');
