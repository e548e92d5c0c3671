// Compares functions and BEFORE triggers that access tables in the middle of another statement with PostgreSQL.
//
// Options: { list: 'test-long' }
import { compareNative } from '../lib/pgnative.js';

const plpgsql = (header: string, body: string) =>
  `CREATE FUNCTION ${header} LANGUAGE plpgsql AS $$ DECLARE n BIGINT; BEGIN ${body} END $$`;

// Creates a table with the rows 1 to 3, and a BEFORE trigger on it.
const triggered = (table: string, events: string, body: string) => [
  `CREATE TABLE ${table} (id INT PRIMARY KEY, v BIGINT)`,
  `INSERT INTO ${table} VALUES (1, 1), (2, 2), (3, 3)`,
  plpgsql(`on_${table}() RETURNS trigger`, body),
  `CREATE TRIGGER t BEFORE ${events} ON ${table} FOR EACH ROW EXECUTE FUNCTION on_${table}()`,
];

const tables = [
  'CREATE TABLE t (id INT PRIMARY KEY, v BIGINT)',
  'CREATE TABLE log (id SERIAL PRIMARY KEY, x BIGINT)',
  'CREATE TABLE once (id INT PRIMARY KEY)',
  'INSERT INTO t VALUES (1, 10), (2, 20), (3, 30)',
  plpgsql('total() RETURNS BIGINT', 'SELECT sum(v) INTO n FROM t; n := n + 0; RETURN n;'),
  plpgsql('stable_total() RETURNS BIGINT STABLE', 'SELECT sum(v) INTO n FROM t; n := n + 0; RETURN n;'),
  "CREATE FUNCTION next_id() RETURNS INT LANGUAGE sql AS 'SELECT max(id) + 1 FROM t'",
  plpgsql('logged(a BIGINT) RETURNS BIGINT', 'INSERT INTO log (x) VALUES (a); RETURN a;'),
  plpgsql('entries(a BIGINT) RETURNS BIGINT STABLE', 'n := 0; RETURN (SELECT count(*) FROM log);'),
  plpgsql('stable_write() RETURNS INT STABLE', 'INSERT INTO once VALUES (0); RETURN 1;'),
  plpgsql('copied(a INT) RETURNS INT', 'INSERT INTO t VALUES (a + 100, 0); RETURN a;'),
  plpgsql(
    'is_first(a INT) RETURNS BOOL',
    'INSERT INTO once VALUES (a); RETURN true; EXCEPTION WHEN unique_violation THEN RETURN false;',
  ),
  "CREATE FUNCTION new_entry() RETURNS log LANGUAGE sql AS 'INSERT INTO log (x) VALUES (7) RETURNING *'",
  plpgsql('defines() RETURNS INT', 'CREATE TABLE defined (n INT); RETURN 1;'),
  plpgsql('fact(a INT) RETURNS BIGINT', 'IF a < 2 THEN RETURN 1; END IF; RETURN a * fact(a - 1);'),
  plpgsql('endless(a INT) RETURNS INT', 'n := endless(a) + 1; RETURN n;'),
  ...triggered('numbered', 'INSERT OR UPDATE', 'NEW.v := (SELECT max(v) + 1 FROM numbered); RETURN NEW;'),
  ...triggered(
    'kept',
    'DELETE',
    'SELECT count(*) INTO n FROM kept; IF n = 1 THEN RETURN NULL; END IF; PERFORM logged(n); RETURN OLD;',
  ),
  ...triggered('vanishing', 'UPDATE', 'DELETE FROM vanishing WHERE id = 2; RETURN NEW;'),
  ...triggered('replaced', 'INSERT', 'DELETE FROM replaced WHERE id = NEW.id; RETURN NEW;'),
];

const all = (table: string) => `SELECT id, v FROM ${table} ORDER BY id`;
const log = 'SELECT x FROM log ORDER BY id';

const queries = {
  'a query calls a function for each row': [
    'SELECT id, total() + v AS x FROM t WHERE v < stable_total() / 2 ORDER BY id',
    'SELECT sum(logged(v))::int AS x FROM t WHERE id > 1',
    'SELECT logged(logged(1) + (SELECT min(v) FROM t)) AS x',
    'SELECT * FROM new_entry()',
    'DO $$ DECLARE n INT; BEGIN SELECT * INTO n FROM defines(); END $$',
    'DO $$ DECLARE n INT; BEGIN SELECT logged(id) INTO n FROM t ORDER BY id FOR UPDATE; END $$',
    'SELECT entries(logged(1)) AS x',
    'INSERT INTO once VALUES (logged(20) + entries(0)) RETURNING id',
    'SELECT CASE WHEN id = 1 THEN logged(-1) END AS x FROM t ORDER BY id',
    log,
    'SELECT fact(id + 15) AS x FROM t ORDER BY id',
  ],
  'a query does not see the writes of its functions': [
    'BEGIN',
    'INSERT INTO t VALUES (4, 40)',
    'SELECT copied(id) AS x, (SELECT count(*) FROM t u WHERE u.id > t.id) AS later FROM t ORDER BY id',
    all('t'),
    'SELECT copied(500) AS x, next_id() AS y',
    'ROLLBACK',
  ],
  'only a volatile function sees the rows that the statement has written': [
    'UPDATE t SET v = total() RETURNING v',
    'UPDATE t SET v = stable_total() RETURNING v',
    'INSERT INTO t VALUES (next_id(), total()), (next_id(), stable_total())',
    'INSERT INTO t SELECT next_id(), total() FROM generate_series(1, 3)',
    'INSERT INTO t SELECT next_id(), id FROM t ORDER BY -id LIMIT 2 OFFSET 1',
    'INSERT INTO t SELECT next_id(), stable_total() FROM t',
    'WITH added AS (INSERT INTO t VALUES (50, 0) RETURNING id) SELECT next_id() AS x FROM added',
    'DELETE FROM t WHERE id = next_id() - 1',
    all('t'),
  ],
  'a handler undoes only its own block': [
    'SELECT is_first(i % 2) AS x FROM generate_series(1, 4) i',
    'INSERT INTO log (x) SELECT i FROM generate_series(0, 3) i WHERE is_first(i)',
    'UPDATE t SET v = is_first(id)::int',
    all('t'),
    log,
  ],
  'an AFTER trigger writes in a loop': [
    'CREATE TABLE posts (tags INT[])',
    plpgsql('on_posts() RETURNS trigger', 'FOREACH n IN ARRAY NEW.tags LOOP PERFORM logged(n); END LOOP; RETURN NULL;'),
    'CREATE TRIGGER t AFTER INSERT ON posts FOR EACH ROW EXECUTE FUNCTION on_posts()',
    "INSERT INTO posts VALUES ('{41,42}'), ('{}')",
    log,
  ],
  'BEFORE triggers read and write tables': [
    'INSERT INTO numbered VALUES (4)',
    'INSERT INTO numbered VALUES (5), (6)',
    'INSERT INTO numbered VALUES (6), (7) ON CONFLICT (id) DO UPDATE SET v = 0',
    'UPDATE numbered SET v = 0 WHERE id < 3',
    all('numbered'),
    'DELETE FROM kept RETURNING id',
    log,
    'INSERT INTO replaced VALUES (1, 7), (1, 8)',
    all('replaced'),
  ],
};

const errors = [
  'SELECT stable_write() + 1',
  'SELECT endless(1) + 1',
  'SELECT logged(1) / 0',
  'UPDATE vanishing SET v = 0 WHERE id = 2',
  'UPDATE vanishing SET v = 0',
];

compareNative('statements inside statements', tables, queries, errors);
