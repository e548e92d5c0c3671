// The chat on KalamDB, with its SDK. Either the server maintains each list, or the page follows a plain filter.
import { Auth, createClient } from '@kalamdb/client';
import { releaseBinary, Server } from '../../tests/it/lib/server.js';
import { BODY, type Data, type Message, PAGE_ROWS, type Product, tablesSql } from './workload.js';

const IS_MEMBER = 'room IN (SELECT room FROM chat.members WHERE user_id = CURRENT_USER())';
const NEWEST = `FROM chat.messages WHERE room = $1 ORDER BY n DESC LIMIT ${PAGE_ROWS}`;
const FILTER = 'SELECT * FROM chat.messages WHERE room = $1 AND n >= $2 ORDER BY n DESC';

export async function startKalamDb(data: Data, mode: 'query' | 'filter'): Promise<Product> {
  // Linux can divide the CPU time between sessions, and the peers' servers have their own.
  const server = await Server.start({ binary: releaseBinary, port: 8080, wrapper: ['setsid'] });
  await server.root().all(`CREATE NAMESPACE chat; ${tablesSql('chat', data)}
    CREATE POLICY own ON chat.members FOR SELECT USING (user_id = CURRENT_USER());
    CREATE POLICY see ON chat.messages FOR SELECT USING (${IS_MEMBER});
    CREATE POLICY send ON chat.messages FOR INSERT WITH CHECK (sender = CURRENT_USER() AND ${IS_MEMBER})`);
  const tokens = new Map<string, string>();
  for (const { user } of data.members) tokens.set(user, (await server.createUser(user)).token);

  return {
    async open({ user, room }, { show, fail }) {
      const client = createClient({ url: server.url, auth: Auth.jwt(tokens.get(user)!), onError: fail });
      const oldest = async () => (await client.sql<Message>(`SELECT n ${NEWEST}`, [room])).at(-1)?.n ?? 0;
      const watch =
        mode === 'query'
          ? client.watch<Message>(`SELECT * ${NEWEST}`, [room])
          : client.watch<Message>(FILTER, [room, await oldest()]);
      watch.subscribe(({ status, rows, error }) => {
        if (status === 'live') show(mode === 'query' ? rows : rows.slice(0, PAGE_ROWS));
        else if (status !== 'loading') fail(error ?? status);
      });
      await watch.ready();
      return (n) => client.query('INSERT INTO chat.messages VALUES ($1, $2, $3, $4)', [n, room, user, BODY]);
    },
  };
}
