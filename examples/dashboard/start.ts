// Serves the page, and simulates a café's cash register by inserting a few sales per second.
import { Auth, createClient } from '@kalamdb/client';
import { server, servePage } from '../serve.js';

const menu: [item: string, price: number, demand: number][] = [
  ['Espresso', 2.4, 8],
  ['Cappuccino', 3.6, 10],
  ['Flat white', 3.9, 6],
  ['Croissant', 2.8, 5],
  ['Lemonade', 4.2, 3],
  ['Cheesecake', 4.9, 2],
];

function order(): { item: string; price: number } {
  let rest = Math.random() * menu.reduce((sum, [, , demand]) => sum + demand, 0);
  const [item, price] = menu.find(([, , demand]) => (rest -= demand) < 0) ?? menu[0]!;
  return { item, price };
}

const till = createClient({
  url: server,
  authProvider: () => Auth.basic('till', process.env.KALAMDB_PASSWORD ?? 'Change-Me-7!'),
});
await servePage('examples/dashboard');
for (;;) {
  await till.insert('cafe.sales', order()).catch((problem) => console.error(`${problem}`));
  await new Promise((done) => setTimeout(done, Math.random() * 400));
}
