// Compares constructs from the schemas of real applications with PostgreSQL.
import { compareNative } from '../lib/pgnative.js';

const plpgsql = (header: string, body: string) => `CREATE FUNCTION ${header} LANGUAGE plpgsql AS $$ ${body} $$`;
const trigger = (table: string, when: string, body: string) => [
  plpgsql(`on_${table}() RETURNS trigger`, body),
  `CREATE TRIGGER t ${when} ON ${table} FOR EACH ROW EXECUTE FUNCTION on_${table}()`,
];
const all = (table: string) => `SELECT * FROM ${table} ORDER BY 1`;

const tables = [
  'CREATE EXTENSION pgcrypto',
  'CREATE EXTENSION moddatetime',
  "CREATE TYPE mood AS ENUM ('sad', 'fine')",
  "CREATE TABLE links (id INT PRIMARY KEY, url TEXT); INSERT INTO links VALUES (1, 'a'), (2, 'b')",
  'CREATE POLICY "Users can ""read""" ON links USING (true)',
  'CREATE TABLE touched (id INT PRIMARY KEY, "At" TIMESTAMPTZ, plain TIMESTAMP); INSERT INTO touched VALUES (1)',
  `CREATE TRIGGER a BEFORE UPDATE ON touched FOR EACH ROW EXECUTE PROCEDURE moddatetime('At')`,
  'CREATE TRIGGER b BEFORE UPDATE ON touched FOR EACH ROW EXECUTE FUNCTION public.moddatetime(plain)',

  `CREATE TABLE chats (id INT PRIMARY KEY, extra JSONB, mood mood, tags TEXT[], code CHAR(3), price NUMERIC(6, 2),
    at TIMESTAMPTZ, raw BYTEA)`,
  'CREATE TABLE log (id SERIAL PRIMARY KEY, line TEXT)',
  'CREATE TABLE archive (LIKE chats)',
  plpgsql('label(c chats) RETURNS TEXT', "BEGIN RETURN coalesce(c.id || ' ' || c.mood, 'none'); END"),
  ...trigger(
    'chats',
    'BEFORE INSERT OR UPDATE',
    `DECLARE copy chats; r RECORD; BEGIN
      NEW := jsonb_populate_record(NEW, jsonb_build_object('extra', coalesce(OLD.extra, '{}') || NEW.extra));
      copy := NEW; r := NEW;
      INSERT INTO log (line) VALUES (concat_ws('|', label(NEW), label(OLD), NEW::text, OLD IS NULL, NEW IS NOT NULL,
        NEW = OLD, copy.price, r.id, FOUND, row_to_json(coalesce(OLD, NEW)) ->> 'id'));
      INSERT INTO archive SELECT NEW.*; INSERT INTO archive VALUES (NEW.*);
      IF NEW.id = 7 THEN NEW := OLD; END IF;
      IF NEW.id = 8 THEN SELECT * INTO NEW FROM archive ORDER BY id LIMIT 1; NEW.id := 9; END IF;
      RETURN NEW; END`,
  ),

  'CREATE TABLE absent (id INT, v TEXT); CREATE TABLE seen (id SERIAL PRIMARY KEY, line TEXT)',
  ...trigger(
    'absent',
    'BEFORE INSERT OR DELETE',
    `BEGIN
      IF TG_OP = 'DELETE' AND OLD.id = 1 THEN NEW := OLD; END IF;
      IF TG_OP = 'DELETE' AND OLD.id = 2 THEN NEW.v := NULL; END IF;
      IF TG_OP = 'INSERT' AND NEW.id = 1 THEN OLD := NEW; OLD.v := 'old'; END IF;
      IF TG_OP = 'INSERT' AND NEW.id = 4 THEN OLD.id := 5; END IF;
      INSERT INTO seen (line) VALUES (concat_ws('|', NEW::text, OLD::text, to_jsonb(NEW), to_jsonb(OLD), NEW.v));
      IF TG_OP = 'INSERT' AND NEW.id IN (1, 4, 6) THEN RETURN OLD; END IF;
      RETURN NEW; END`,
  ),

  plpgsql('put(k TEXT, v TEXT, l BOOL) RETURNS TEXT', "BEGIN RETURN set_config('app.' || k, v, l); END"),
  "CREATE FUNCTION put_sql(v TEXT) RETURNS TEXT LANGUAGE sql AS $$ SELECT pg_catalog.set_config('app.a', v, true) $$",
  plpgsql(
    'undone() RETURNS TEXT',
    `BEGIN SET LOCAL app.a = 'kept'; BEGIN PERFORM put('a', 'lost', true); RAISE 'x'; EXCEPTION WHEN OTHERS THEN END;
      RETURN current_setting('app.a'); END`,
  ),
  'CREATE TABLE guarded (id INT PRIMARY KEY, n INT)',
  ...trigger(
    'guarded',
    'AFTER INSERT OR UPDATE',
    `BEGIN IF current_setting('app.busy', true) = 'on' THEN RETURN NULL; END IF;
      PERFORM set_config('app.busy', 'on', true); UPDATE guarded SET n = n + 1 WHERE id = NEW.id;
      PERFORM set_config('app.busy', 'off', true); RETURN NULL; END`,
  ),

  'CREATE SEQUENCE tickets START 100',
  plpgsql('ticket(prefix TEXT) RETURNS TEXT', "BEGIN RETURN prefix || nextval('tickets'); END"),
  'CREATE TABLE ranked (id INT PRIMARY KEY)',
  "CREATE FUNCTION next_rank() RETURNS BIGINT LANGUAGE sql AS 'SELECT count(*) FROM ranked'",
  "CREATE FUNCTION is_link(n INT) RETURNS BOOL STABLE LANGUAGE sql AS 'SELECT n IS NULL OR n IN (SELECT id FROM links)'",
  `CREATE TABLE cases (id INT PRIMARY KEY, a TEXT DEFAULT ticket('T-'), link INT CHECK (is_link(link)),
    parent INT REFERENCES ranked ON DELETE SET NULL)`,
  "CREATE TABLE numbers (a TEXT DEFAULT 'I-' || nextval('tickets'))",
  "CREATE TABLE sums (a INT DEFAULT nextval('tickets') + 1000)",
  "CREATE TABLE texts (a TEXT DEFAULT nextval('tickets'))",
];

const queries = {
  'a cursor locks rows': [
    'BEGIN; DECLARE c CURSOR FOR SELECT id FROM links ORDER BY id FOR UPDATE; FETCH c',
    'UPDATE links SET url = upper(url) WHERE id = 1; FETCH c; CLOSE c',
    'DECLARE c CURSOR FOR SELECT id FROM links ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED; FETCH ALL c; COMMIT',
  ],
  'a repeated UNIQUE constraint has one index': [
    `CREATE TABLE twice (a INT UNIQUE, b INT CONSTRAINT same UNIQUE, c INT UNIQUE UNIQUE,
      CONSTRAINT twice_a_key UNIQUE (a), CONSTRAINT same UNIQUE (b), UNIQUE (c))`,
    "SELECT indexname::text FROM pg_indexes WHERE tablename = 'twice' ORDER BY 1",
  ],
  'digest and hmac': ['md5', 'sha1', 'sha224', 'SHA256', 'sha384', 'sha512'].map(
    (
      a,
    ) => `SELECT digest('é', '${a}'), digest('\\x00'::bytea, '${a}'), digest('\\x00', '${a}'), digest(NULL::text, '${a}'),
      hmac('data', 'key', '${a}'), hmac('', '', '${a}'), hmac('\\x01'::bytea, '\\x02', '${a}')`,
  ),
  moddatetime: ['UPDATE touched SET id = 1 RETURNING "At" = now() AS a, plain = now()::timestamp AS b'],
  'NEW can be assigned during DELETE, and OLD during INSERT': [
    "INSERT INTO absent VALUES (1, 'a'), (2, 'b'), (3, 'c'), (4, 'd'), (6, 'f')",
    all('absent'),
    'DELETE FROM absent',
    all('absent'),
    'SELECT line FROM seen ORDER BY line COLLATE "C"',
  ],
  'NEW and OLD are rows': [
    `SET TimeZone = 'UTC'; INSERT INTO chats VALUES (1, '{"a": 1}', 'sad', '{x,NULL}', 'a', 1.5, '2024-01-01', '\\x00')`,
    `INSERT INTO chats (id, extra) VALUES (2, '{}'), (8, '{}')`,
    `UPDATE chats SET extra = '{"b": 2}' WHERE id = 1; UPDATE chats SET id = 2 WHERE id = 2`,
    'UPDATE chats SET id = 7 WHERE id = 2',
    'SELECT c::text AS x FROM chats c ORDER BY id',
    all('log'),
    'SELECT id, count(*) FROM archive GROUP BY id ORDER BY id',
  ],
  'stored code sets parameters': [
    "BEGIN; SELECT put('a', '1', true); SELECT put('b', '2', false) || put_sql('3') AS x; SHOW app.a; COMMIT",
    "SELECT coalesce(current_setting('app.a', true), '') AS a, current_setting('app.b') AS b",
    "BEGIN; SELECT put('b', '4', false); ROLLBACK; SHOW app.b",
    "SELECT undone(); SELECT undone() || '' AS x",
    "DO $$ BEGIN EXECUTE 'SELECT set_config(''app.b'', $1, false)' USING '5'; END $$; SHOW app.b",
    'INSERT INTO guarded SELECT i, 0 FROM generate_series(1, 600) i; INSERT INTO guarded VALUES (0, 0)',
    'SELECT n, count(*) FROM guarded GROUP BY n',
  ],
  'defaults and checks use sequences and tables': [
    'INSERT INTO ranked VALUES (1); INSERT INTO cases (id) VALUES (1) RETURNING a',
    'INSERT INTO cases (id, link, parent) VALUES (2, 1, 1), (3, 2, NULL)',
    'INSERT INTO cases (id) SELECT id + 10 FROM links ORDER BY id',
    'UPDATE cases SET a = DEFAULT, link = 2 WHERE id = 1',
    'DELETE FROM ranked WHERE id = 1',
    all('cases'),
    ...['numbers', 'sums', 'texts'].map((table) => `INSERT INTO ${table} DEFAULT VALUES RETURNING a`),
    "ALTER TABLE sums ADD b TEXT; ALTER TABLE sums ALTER b SET DEFAULT ticket('B-'); UPDATE sums SET b = DEFAULT",
    all('sums'),
    'ALTER TABLE cases ADD u UUID DEFAULT gen_random_uuid(); ALTER TABLE cases ALTER a TYPE TEXT USING lower(a)',
    "ALTER TABLE sums ADD c TEXT DEFAULT 'I-' || nextval('tickets'); INSERT INTO sums DEFAULT VALUES",
    all('sums'),
    'ALTER TABLE ranked ADD rank BIGINT DEFAULT next_rank(); INSERT INTO ranked VALUES (5), (6), (7)',
    all('ranked'),
  ],
};

const errors = [
  'DECLARE c CURSOR WITH HOLD FOR SELECT id FROM links FOR UPDATE',
  'DECLARE c SCROLL CURSOR FOR (SELECT id FROM links FOR KEY SHARE); CLOSE c',
  'DECLARE c INSENSITIVE CURSOR FOR SELECT id FROM links FOR SHARE; CLOSE c',
  "COMMENT ON POLICY missing ON links IS 'x'",
  "COMMENT ON TRIGGER missing ON links IS 'x'",
  "SELECT digest('a', 'unknown')",
  'INSERT INTO cases (id, link) VALUES (4, 9)',
  'UPDATE cases SET link = 9 WHERE id = 1',
  `SELECT '{"a": "\\u0000"}'::json ->> 'a'`,
];

compareNative('real schemas', tables, queries, errors);
