// The schema of screens.test.ts, and random writes and migrations for it. An administrator runs all statements, and
// the user `ann` watches.
import type { Random } from '../../../../tests/it/lib/random.js';

const ROOMS = 5;
const MEMBER = 'IN (SELECT room FROM app.members WHERE user_id = CURRENT_USER())';
const ORDERS = ['score DESC, id', 'level, id DESC', 'lower(body) NULLS FIRST, id', 'at DESC, id DESC'];
const INDEXES = ['messages (room, id)', 'messages (score)', 'rooms (title)', 'notes (room)', 'reactions (n)'];
const TEXTS = ["'a'", "'B'", "'b'", "'null'", 'NULL', "''", "'é'", "'😀'", "'ｚ'", `'${'long '.repeat(15)}'`];

const rooms = (name: string) => `
  CREATE TABLE app.${name} (spare INT, id INT PRIMARY KEY, title TEXT, created_at TIMESTAMP, last_at TIMESTAMP);
  CREATE POLICY see ON app.${name} USING (id ${MEMBER})`;

/** Directs a write to the user's own partition. Without policies, the executor chooses other plans for those copies. */
const asUser = (sql: string) => `EXECUTE AS USER 'ann' (${sql.replace(/app\.(messages|rooms)/g, 'app.my_$1')})`;

/** Returns the statements that define each ordered view and function. */
function routines(random: Random): string[] {
  const select = () => `SELECT m.id, m.room, m.body FROM app.messages m ORDER BY ${qualified(random.pick(ORDERS))}`;
  const qualified = (order: string) => order.replace(/\b(id|body)\b/g, 'm.$1');
  const returns = 'RETURNS TABLE (id BIGINT, room INT, body TEXT) STABLE';
  return [
    `CREATE OR REPLACE VIEW app.ranked WITH (security_invoker) AS ${select()}`,
    `CREATE OR REPLACE VIEW app.newest WITH (security_invoker) AS ${select()} LIMIT 10`,
    `CREATE OR REPLACE FUNCTION app.inbox() ${returns} LANGUAGE sql AS $$ ${select()} LIMIT 15 $$`,
    `CREATE OR REPLACE FUNCTION app.looped() ${returns} LANGUAGE plpgsql AS $$ BEGIN RETURN QUERY ${select()}; END $$`,
  ];
}

export class World {
  private readonly present = new Set<string>();
  constructor(private readonly random: Random) {}

  /** Returns the statements that replace the namespace `app`, and fill its tables. */
  reset(): string[] {
    this.present.clear();
    this.present.add('messages.spare').add('rooms.spare');
    const schema = `DROP NAMESPACE IF EXISTS app CASCADE; CREATE NAMESPACE app;
      CREATE TYPE app.level AS ENUM ('low', 'mid', 'high');
      CREATE TABLE app.members (user_id TEXT, room INT, PRIMARY KEY (user_id, room));
      ${rooms('rooms')};
      CREATE TABLE app.messages (spare INT, id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), room INT NOT NULL,
        author TEXT DEFAULT CURRENT_USER(), body TEXT, score NUMERIC, pinned BOOLEAN NOT NULL DEFAULT false,
        level app.level, tags TEXT[], at TIMESTAMP DEFAULT NOW());
      CREATE POLICY see ON app.messages USING (room ${MEMBER});
      CREATE USER TABLE app.my_messages (LIKE app.messages INCLUDING ALL);
      CREATE USER TABLE app.my_rooms (LIKE app.rooms INCLUDING ALL);
      CREATE USER TABLE app.muted (room INT PRIMARY KEY);
      CREATE USER TABLE app.reactions (room INT, emoji TEXT, n INT, PRIMARY KEY (room, emoji));
      CREATE USER TABLE app.notes (room INT, body TEXT);
      CREATE USER TABLE app.prices (amount NUMERIC PRIMARY KEY, n INT);
      INSERT INTO app.members VALUES ('ann', 1), ('ann', 2), ('ann', 3)`;
    const indexes = INDEXES.filter(() => this.random.chance(0.5)).map((index) => this.toggleIndex(index));
    const history = `INSERT INTO app.messages (room, body) SELECT 1 + i % ${ROOMS}, 'm' || i % 7
      FROM generate_series(1, ${this.random.pick([0, 20, 200])}) i`;
    const titles = `INSERT INTO app.rooms (id, title) SELECT i, 'room ' || i FROM generate_series(1, ${ROOMS}) i`;
    const rows = [history, titles].flatMap((sql) => [sql, asUser(sql)]);
    return [schema, ...routines(this.random), ...indexes, ...rows, ...Array.from({ length: 80 }, () => this.write())];
  }

  private room = () => this.random.range(1, ROOMS);
  private text = () => this.random.pick(TEXTS);
  private time = () => this.random.pick(['NULL', `'2026-01-0${this.random.range(1, 9)}'`]);
  private message = () => `(SELECT id FROM app.messages ORDER BY id DESC LIMIT 1 OFFSET ${this.random.int(15)})`;

  private messageValues(): Record<string, string | number | boolean> {
    const { random } = this;
    return {
      room: this.room(),
      author: random.pick(["'ann'", "'bob'"]),
      body: this.text(),
      score: random.pick(['NULL', '1.5', '-2', '3', '10', '9.25']),
      pinned: random.chance(0.3),
      level: random.pick(["'low'", "'mid'", "'high'", 'NULL']),
      tags: random.pick(['NULL', "'{}'", "'{a,b}'", '\'{"a,b"}\'', "'{b,a,b}'", "'{a,NULL}'"]),
    };
  }

  private sharedWrite(): string {
    const { random } = this;
    const values = this.messageValues();
    const [column, value] = random.pick(Object.entries(values));
    return random.pick([
      `INSERT INTO app.messages (${Object.keys(values)}) VALUES (${Object.values(values)})`,
      `INSERT INTO app.messages (${Object.keys(values)}) VALUES (${Object.values(values)})`,
      `UPDATE app.messages SET ${column} = ${value} WHERE id = ${this.message()}`,
      `UPDATE app.messages SET ${column} = ${value} WHERE room = ${this.room()} AND score > 2`,
      `UPDATE app.messages SET body = body || 'x' WHERE id = ${this.message()}`,
      `DELETE FROM app.messages WHERE id = ${this.message()}`,
      `INSERT INTO app.rooms (id, title, created_at, last_at) VALUES (${this.room()}, ${this.text()}, '2026-01-05', NULL)
        ON CONFLICT (id) DO UPDATE SET title = excluded.title, last_at = ${this.time()}`,
      random.chance(0.3) ? `DELETE FROM app.rooms WHERE id = ${this.room()}` : 'SELECT 1',
    ]);
  }

  private privateWrite(): string {
    const { random } = this;
    const [emoji, n] = [random.pick(["'+'", "'-'", "'?'"]), random.int(5)];
    const amount = `${random.range(1, 4)}${random.pick(['', '.0', '.00'])}`;
    return random.pick([
      `INSERT INTO app.muted VALUES (${this.room()}) ON CONFLICT DO NOTHING`,
      `INSERT INTO app.muted VALUES (${this.room()}), (${this.room()}) ON CONFLICT DO NOTHING`,
      `DELETE FROM app.muted WHERE room IN (${this.room()}, ${this.room()})`,
      `DELETE FROM app.muted WHERE room = ${this.room()}`,
      `INSERT INTO app.reactions VALUES (${this.room()}, ${emoji}, ${n}) ON CONFLICT (room, emoji) DO UPDATE SET n = ${n}`,
      `UPDATE app.reactions r SET emoji = ${emoji} WHERE room = ${this.room()} AND emoji = '+'
        AND NOT EXISTS (SELECT FROM app.reactions x WHERE x.room = r.room AND x.emoji = ${emoji})`,
      `DELETE FROM app.reactions WHERE room = ${this.room()} AND n < 3`,
      `INSERT INTO app.notes VALUES (${this.room()}, ${this.text()})`,
      `UPDATE app.notes SET body = ${this.text()} WHERE room = ${this.room()}`,
      `DELETE FROM app.notes WHERE room = ${this.room()} AND body < 'c'`,
      `INSERT INTO app.prices VALUES (${amount}, ${n}) ON CONFLICT (amount) DO UPDATE SET amount = ${amount}, n = ${n}`,
      `DELETE FROM app.prices WHERE amount = ${amount}`,
    ]);
  }

  write(): string {
    const { random } = this;
    return random.chance(0.45)
      ? this.sharedWrite()
      : asUser(random.chance(0.4) ? this.sharedWrite() : this.privateWrite());
  }

  /** Adds the user to a room or removes them. In a transaction with other writes, that makes subscriptions catch up. */
  membership(): string {
    const change = this.random.chance(0.6)
      ? `INSERT INTO app.members VALUES ('ann', ${this.room()}) ON CONFLICT DO NOTHING`
      : `DELETE FROM app.members WHERE room = ${this.random.range(2, ROOMS)}`;
    return this.random.chance(0.3) ? change : `BEGIN; ${this.sharedWrite()}; ${change}; ${this.sharedWrite()}; COMMIT`;
  }

  /** Returns true if an object exists, and records that it is now dropped or created. */
  private toggle(name: string): boolean {
    return this.present.delete(name) || !this.present.add(name);
  }

  private toggleIndex(index: string): string {
    const name = index.replace(/\W+/g, '_');
    return this.toggle(index) ? `DROP INDEX app.${name}` : `CREATE INDEX ${name} ON app.${index}`;
  }

  /** Returns a change of the schema or of the storage tier after which every query is still valid. */
  migration(): string {
    const { random } = this;
    const table = random.pick(['messages', 'rooms']);
    const migrations = [
      () => this.toggleIndex(random.pick(INDEXES)),
      () => random.pick(routines(random)),
      () => `STORAGE FLUSH TABLE app.${random.pick([table, 'reactions', 'notes'])}`,
      () => `ALTER TABLE app.${table} ${this.toggle(`${table}.spare`) ? 'DROP spare' : 'ADD spare INT DEFAULT 7'}`,
      () => {
        const columns = 'id, title, created_at, last_at';
        this.present.add('rooms.spare').delete('rooms (title)');
        return `BEGIN; ${rooms('next')}; INSERT INTO app.next (${columns}) SELECT ${columns} FROM app.rooms;
          DROP TABLE app.rooms; ALTER TABLE app.next RENAME TO rooms; COMMIT`;
      },
    ];
    return random.pick(migrations)();
  }
}
