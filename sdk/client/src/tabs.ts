// `@kalamdb/client/tabs`: shares one connection among all tabs that have the same user and the same server.
//
// The tabs queue for a Web Lock, and the tab that holds it is the leader. The leader owns the socket and relays the
// messages of the other tabs, which reach it through a BroadcastChannel. When the leader closes, the next tab gets the
// lock and connects, and the subscriptions of every tab resume from their last `_seq`. Each tab also holds a lock of
// its own while it is open, through which the leader detects that it has closed.
import { claims } from './auth.js';
import { KalamError } from './errors.js';
import type { ClientMessage, ServerMessage } from './messages.js';
import type { Socket, SocketEvents, SocketFactory, SocketState } from './socket.js';

/** A socket event that the leader relays to the tabs. */
type RelayEvent =
  | { is: 'opened'; user: string }
  | { is: 'message'; message: ServerMessage }
  | { is: 'silent' }
  | { is: 'lost' }
  | { is: 'failed'; code: string; text: string };

/**
 * A message on the channel. A message from the leader has `told`, an event for the tab `to` or for all tabs. A message
 * from another tab may have `carry`, which the leader should send to the server. If `carry` is absent, the leader
 * replies with `opened` if it is connected. Tabs can run different versions of the SDK, so the field names must not
 * change.
 */
type TabMessage = { told: RelayEvent; to?: string } | { from: string; carry?: ClientMessage };

interface Relay {
  readonly socket: Socket;
  carry(tab: string, message: ClientMessage): void;
  forget(tab: string): void;
}

/**
 * Multiplexes the tabs over one socket. Each subscription id that is sent to the server is prefixed with the tab's id.
 */
function createRelay(create: (events: SocketEvents) => Socket, emit: (event: RelayEvent, to?: string) => void): Relay {
  const subscriptions = new Set<string>();
  const syncs = new Map<number, { tab: string; id: number }>();
  let count = 0;

  const socket = create({
    // This callback also runs when the client moves to another server, without a preceding connection loss.
    opened(user) {
      subscriptions.clear();
      syncs.clear();
      emit({ is: 'opened', user });
    },
    message(message) {
      if (message.type === 'synced') {
        const { tab, id } = syncs.get(message.id)!;
        syncs.delete(message.id);
        emit({ is: 'message', message: { ...message, id } }, tab);
      } else if ('subscription_id' in message) {
        if (message.type === 'stream_page' && !message.has_more) {
          subscriptions.delete(message.subscription_id);
        }
        const [tab, subscription_id] = message.subscription_id.split(' ');
        emit({ is: 'message', message: { ...message, subscription_id: subscription_id! } }, tab);
      }
    },
    silent: () => emit({ is: 'silent' }),
    lost: () => emit({ is: 'lost' }),
    failed: ({ code, message: text }) => emit({ is: 'failed', code, text }),
  });

  function end(subscription_id: string): void {
    subscriptions.delete(subscription_id);
    socket.send({ type: 'unsubscribe', subscription_id });
  }

  return {
    socket,
    carry(tab, message) {
      if (socket.state !== 'open') {
        return; // drop the message, because the tab resends its requests when the socket opens
      }
      if (message.type === 'subscribe') {
        const id = `${tab} ${message.subscription!.id}`;
        subscriptions.add(id);
        socket.send({ ...message, subscription: { ...message.subscription!, id } });
      } else if (message.type === 'read_stream') {
        const subscription_id = `${tab} ${message.subscription_id}`;
        subscriptions.add(subscription_id);
        socket.send({ ...message, subscription_id });
      } else if (message.type === 'unsubscribe') {
        end(`${tab} ${message.subscription_id}`);
      } else if (message.type === 'sync') {
        syncs.set(++count, { tab, id: message.id! });
        socket.send({ ...message, id: count });
      }
    },
    forget: (tab) => [...subscriptions].filter((id) => id.startsWith(`${tab} `)).forEach(end),
  };
}

/**
 * Shares one connection among all tabs of a browser. Pass it as the `share` option:
 *
 *     const client = createClient({ url, authProvider, share: tabs });
 *
 * If the browser lacks Web Locks or BroadcastChannel, each tab uses its own connection. After a different user has
 * logged in, call `disconnect()` in every tab.
 */
export const tabs =
  (create: SocketFactory): SocketFactory =>
  (servers, options, tokens, events) => {
    const locks = globalThis.navigator?.locks;
    if (!locks || typeof BroadcastChannel !== 'function') {
      return create(servers, options, tokens, events);
    }
    const me = Math.random().toString(36).slice(2);
    let state: SocketState = 'idle';
    let channel: BroadcastChannel | undefined;
    let relay: Relay | undefined; // set while this tab is the leader
    let leave = () => {};

    function receive(event: RelayEvent): void {
      if (event.is === 'opened' && state !== 'idle') {
        state = 'open';
        events.opened(event.user);
      } else if (event.is === 'message' && state === 'open') {
        events.message(event.message);
      } else if (event.is === 'silent') {
        events.silent();
      } else if (event.is === 'lost' && state === 'open') {
        state = 'joining';
        events.lost();
      } else if (event.is === 'failed' && state !== 'idle') {
        close();
        events.failed(new KalamError(event.code, event.text));
      }
    }

    function emit(event: RelayEvent, to?: string): void {
      if (to !== me) {
        channel?.postMessage({ told: event, to } satisfies TabMessage);
      }
      if (!to || to === me) {
        receive(event);
      }
    }

    function becomeLeader(name: string, user?: string): void {
      const known = new Set([me]);
      emit({ is: 'lost' }); // notify all tabs that the previous leader tab's connection is gone
      relay = createRelay(
        (relayed) =>
          create(servers, options, tokens, {
            ...relayed,
            opened(now) {
              if (now !== (user ??= now)) {
                leave(); // the user has changed, so leave the channel: the other tabs must not see this user's rows
              }
              relayed.opened(now);
            },
          }),
        emit,
      );
      channel!.onmessage = ({ data }: MessageEvent<TabMessage>) => {
        if ('from' in data) {
          if (!known.has(data.from)) {
            known.add(data.from);
            void locks!.request(`${name} ${data.from}`, () => relay?.forget(data.from));
          }
          if (data.carry) {
            relay!.carry(data.from, data.carry);
          } else if (relay!.socket.state === 'open') {
            emit({ is: 'opened', user: user! }, data.from);
          }
        }
      };
      relay.socket.open();
    }

    async function open(): Promise<void> {
      state = 'joining';
      const left = new Promise<void>((done) => (leave = done));
      const mayLeave = leave;
      // If no token is available, use this tab's id instead, so that the tab does not share a channel with other tabs.
      const token = await tokens.renew().catch(() => me);
      if (leave !== mayLeave) {
        return; // the socket was closed in the meantime
      }
      const user = claims(token).sub;
      const name = `kalamdb ${servers.name} ${user ?? token}`;
      const mine = (channel = new BroadcastChannel(name));
      const queue = new AbortController();
      void left.then(() => {
        queue.abort();
        mine.close();
        channel = channel === mine ? undefined : channel;
      });
      mine.onmessage = ({ data }: MessageEvent<TabMessage>) => {
        if ('told' in data && (data.to ?? me) === me) {
          receive(data.told);
        }
      };
      void locks!.request(`${name} ${me}`, () => {
        mine.postMessage({ from: me } satisfies TabMessage);
        return left;
      });
      await locks!
        .request(name, { signal: queue.signal }, () => {
          becomeLeader(name, user);
          return left;
        })
        .catch(() => undefined);
    }

    function close(): void {
      state = 'idle';
      leave();
      leave = () => {};
      relay?.socket.close();
      relay = undefined;
    }

    return {
      get state() {
        return state;
      },
      get attempts() {
        return relay?.socket.attempts ?? 0;
      },
      open: () => void (state === 'idle' && open()),
      retry: () => relay?.socket.retry(),
      close,
      send: (message) => (relay ? relay.carry(me, message) : channel?.postMessage({ from: me, carry: message })),
    };
  };
