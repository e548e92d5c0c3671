// Watches two GROUP BY queries, and redraws their charts whenever the results change.
import { Auth, createClient } from '@kalamdb/client';

declare const SERVER: string;
const client = createClient({ url: SERVER, authProvider: () => Auth.basic('viewer', 'Change-Me-7!') });
const byId = (id: string) => document.getElementById(id)!;
const money = new Intl.NumberFormat('en', { style: 'currency', currency: 'EUR' });

/** Sets the attributes of the named element in a chart and returns it. Creates the element if it does not exist. */
function draw(chart: Element, name: string, tag: string, attributes: Record<string, string | number>): SVGElement {
  const found = [...chart.children].find((child) => child.getAttribute('data-name') === `${tag} ${name}`);
  const element = (found ?? document.createElementNS('http://www.w3.org/2000/svg', tag)) as SVGElement;
  element.setAttribute('data-name', `${tag} ${name}`);
  Object.entries(attributes).forEach(([key, value]) => element.setAttribute(key, String(value)));
  if (!found) {
    chart.append(element);
  }
  return element;
}

interface Item {
  item: string;
  sold: string;
  revenue: string;
}
client
  .watch<Item>(`SELECT item, count(*) AS sold, sum(price) AS revenue FROM cafe.sales GROUP BY item
  ORDER BY revenue DESC`)
  .subscribe(({ rows, status }) => {
    byId('state').textContent = byId('state').className = status;
    const sum = (column: 'sold' | 'revenue') => rows.reduce((all, row) => all + Number(row[column]), 0);
    byId('revenue').textContent = money.format(sum('revenue'));
    byId('sold').textContent = sum('sold').toLocaleString('en');
    byId('best').textContent = rows[0]?.item ?? '–';
    const max = Number(rows[0]?.revenue ?? 1);
    rows.forEach(({ item, sold, revenue }, index) => {
      const width = (520 * Number(revenue)) / max;
      const name = draw(byId('items'), item, 'text', {});
      const bar = draw(byId('items'), item, 'rect', { height: 28, rx: 6 });
      const label = draw(byId('items'), `${item} figure`, 'text', { class: 'figure' });
      name.textContent = item;
      bar.style.width = `${width}px`;
      label.textContent = `${money.format(Number(revenue))} · ${sold}`;
      [
        [name, 0, 27],
        [bar, 130, 8],
        [label, 142 + width, 27],
      ].forEach(
        ([element, x, y]) =>
          ((element as SVGElement).style.transform = `translate(${x}px, ${44 * index + Number(y)}px)`),
      );
    });
  });

interface Second {
  second: Date;
  sold: string;
}
client
  .watch<Second>(`SELECT date_trunc('second', sold_at) AS second, count(*) AS sold FROM cafe.sales GROUP BY second
  ORDER BY second DESC LIMIT 60`)
  .subscribe(({ rows }) => {
    const max = Math.max(4, ...rows.map((row) => Number(row.sold)));
    [...rows].reverse().forEach(({ sold }, i) => {
      const height = (112 * Number(sold)) / max;
      draw(byId('seconds'), String(i), 'rect', {
        x: 800 - (rows.length - i) * 13.4,
        y: 118 - height,
        width: 10,
        height,
        rx: 3,
      });
    });
  });
