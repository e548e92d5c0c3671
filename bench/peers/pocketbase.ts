// The chat on PocketBase, whose server is pocketbase.go. It sends events, and each page maintains its own list.
import { readFileSync, writeFileSync } from 'node:fs';
import { get } from 'node:http';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { makeTempDir } from '../../tests/it/lib/server.js';
import { INSTALLED, startServer } from './processes.js';
import { BODY, type Data, type Message, PAGE_ROWS, type Product } from './workload.js';

const API = 'http://127.0.0.1:8090/api';
const RECORDS = 'collections/messages/records';

export async function startPocketBase(data: Data, mode: 'rule' | 'publisher'): Promise<Product> {
  const dir = makeTempDir();
  writeFileSync(join(dir, 'data.json'), JSON.stringify(data));
  const command = [join(INSTALLED, 'pocketbase/server'), 'serve', '--dev=false', `--dir=${dir}/data`];
  await startServer(command, dir, `${API}/health`, { MODE: mode });
  const tokens = JSON.parse(readFileSync(join(dir, 'tokens.json'), 'utf8'));

  return {
    async open({ user, room }, { show, fail }) {
      async function call(path: string, value?: object) {
        const response = await fetch(`${API}/${path}`, {
          method: value ? 'POST' : 'GET',
          headers: { authorization: tokens[user], 'content-type': 'application/json' },
          body: JSON.stringify(value),
        });
        const text = await response.text();
        if (!response.ok) throw new Error(text);
        return text && JSON.parse(text);
      }

      let rows: Message[] = [];
      function add(messages: Message[]): void {
        rows = [...messages, ...rows].sort((a, b) => b.n - a.n).slice(0, PAGE_ROWS);
        show(rows);
      }
      const clientId = await new Promise((connected) =>
        get(`${API}/realtime`, { agent: false }, (input) => {
          input.on('close', () => fail('the event stream has closed'));
          createInterface({ input }).on('line', (line) => {
            if (!line.startsWith('data:')) return;
            const event = JSON.parse(line.slice('data:'.length));
            if (event.clientId) connected(event.clientId);
            else add([event.record]);
          });
        }),
      );

      const filter = `room='${room}'`;
      const options = encodeURIComponent(JSON.stringify({ query: { filter } }));
      const topic = mode === 'publisher' ? `room/${room}` : `messages/*?options=${options}`;
      await call('realtime', { clientId, subscriptions: [topic] });
      const query = new URLSearchParams({ filter, sort: '-n', perPage: `${PAGE_ROWS}`, skipTotal: '1' });
      add((await call(`${RECORDS}?${query}`)).items);
      return (n) => call(RECORDS, { n, room, sender: user, body: BODY });
    },
  };
}
