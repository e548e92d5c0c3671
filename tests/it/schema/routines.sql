-- schema/routines.test.ts runs these statements on KalamDB and PostgreSQL. An indented line continues the previous one.
CREATE TABLE t (id int PRIMARY KEY, v varchar(8) NOT NULL, n int DEFAULT 0 CHECK (n < 100), at timestamptz)
-- DO
DO $$ BEGIN END $$
DO LANGUAGE plpgsql 'BEGIN NULL; RETURN; RAISE ''unreachable''; END'
DO $$ BEGIN CREATE TYPE mood AS ENUM ('sad', 'happy'); EXCEPTION WHEN duplicate_object THEN NULL; END $$
DO $$ BEGIN CREATE TYPE mood AS ENUM ('x'); EXCEPTION WHEN duplicate_object THEN NULL; END $$
DO $$ DECLARE wanted text := 'c'; BEGIN IF NOT EXISTS (SELECT 1 FROM pg_constraint WHERE conname = wanted) THEN
  ALTER TABLE t ADD CONSTRAINT c CHECK (id > 0); END IF; END $$
DO $$ BEGIN ALTER TABLE t ADD x int, ADD CONSTRAINT c CHECK (id > 0); EXCEPTION WHEN duplicate_object THEN END $$
DO $$ BEGIN CREATE TABLE d (a int); INSERT INTO d VALUES (1); CREATE UNIQUE INDEX ON d (a); END $$; SELECT * FROM d
INSERT INTO d VALUES (1)
DO $$ BEGIN DROP TABLE d; INSERT INTO t VALUES (1, 'a'); RAISE 'a % %% %', true, NULL; END $$
SELECT * FROM d
DO $$ DECLARE id int := 1; k int; BEGIN INSERT INTO t (id, v) VALUES (id, 'a');
  BEGIN k := 7; INSERT INTO t VALUES (2, 'b'); INSERT INTO t VALUES (1, 'c');
  EXCEPTION WHEN division_by_zero OR integrity_constraint_violation THEN INSERT INTO t VALUES (k, SQLSTATE); END; END $$
SELECT * FROM t ORDER BY id
DO $$ DECLARE id int := 1; BEGIN DELETE FROM t WHERE id = id; END $$
DO $$ DECLARE id text := 'a'; BEGIN DELETE FROM t WHERE id = id; END $$
DO $$ DECLARE k int := 1; BEGIN PERFORM count(*) + k FROM t JOIN d ON a = k GROUP BY v LIMIT k; END $$
DO $$ DECLARE a int := 1; BEGIN DECLARE a int := a + 1; BEGIN a := a * 5; END; RAISE '%', a; END $$
DO $$ DECLARE k int := 7; s text; BEGIN SELECT v INTO s FROM t WHERE id = k; UPDATE t SET n = n WHERE true;
  GET DIAGNOSTICS k = ROW_COUNT; PERFORM 1 FROM t WHERE id = 9; RAISE '% % %', s, k, FOUND; END $$
DO $$ DECLARE k int; BEGIN SELECT id INTO STRICT k FROM t; END $$
DO $$ DECLARE k int; BEGIN SELECT id INTO STRICT k FROM t WHERE false; END $$
DO $$ DECLARE k int; BEGIN DELETE FROM t WHERE id = 7 RETURNING id INTO k; RAISE '%', k; END $$
DO $$ BEGIN WITH x AS (DELETE FROM t WHERE id = 7 RETURNING id) INSERT INTO d SELECT id FROM x; END $$
DO $$ DECLARE s varchar(2); BEGIN s := 'abc'; END $$
DO $$ DECLARE s int NOT NULL := 1; BEGIN s := NULL; END $$
DO $$ DECLARE m mood := 'sad'; x numeric := 1.25; j jsonb := '{"a":1}'; i interval := '1 day';
  BEGIN RAISE '% % % %', m < 'happy', x * 2, j->>'a', i; END $$
DO $$ BEGIN BEGIN PERFORM 1 / 0; EXCEPTION WHEN OTHERS THEN RAISE; END;
  EXCEPTION WHEN SQLSTATE '22012' THEN RAISE USING MESSAGE = SQLERRM; END $$
DO $$ BEGIN RAISE 'x' USING ERRCODE = 'check_violation'; EXCEPTION WHEN unique_violation THEN NULL; END $$
DO $$ BEGIN SELECT 1; END $$
DO $$ BEGIN IF THEN END $$
DO $$ BEGIN EXCEPTION WHEN nonsense THEN END $$
DO ''
BEGIN; SAVEPOINT s; DO $$ BEGIN INSERT INTO d VALUES (2); RETURN; EXCEPTION WHEN OTHERS THEN END $$
DO $$ BEGIN INSERT INTO d VALUES (2); END $$
DO $$ BEGIN END $$
ROLLBACK TO s; DO $$ BEGIN INSERT INTO d VALUES (3); END $$; COMMIT
SELECT * FROM d ORDER BY a
-- Functions
CREATE FUNCTION twice(int) RETURNS int LANGUAGE sql STRICT AS 'SELECT coalesce($1, 0) * 2;'
CREATE FUNCTION twice(integer) RETURNS int LANGUAGE sql AS 'SELECT 1'
CREATE OR REPLACE FUNCTION twice(int) RETURNS text LANGUAGE sql AS 'SELECT 1'
CREATE FUNCTION ratio(a int, b int) RETURNS text AS $$ BEGIN IF a IN (b, 99) THEN RETURN 'same';
  ELSIF a > 0 THEN RETURN twice(a) / b; END IF; EXCEPTION WHEN division_by_zero THEN RETURN 'zero'; END $$
  LANGUAGE plpgsql
SELECT twice(NULL), public.twice('4'), ratio(a, 3), ratio(a, 0) FROM d ORDER BY a
SELECT sum(twice(x.a)) FROM d x JOIN d y ON twice(x.a) > y.a
SELECT ratio(-1, 1)
SELECT twice(true)
CREATE FUNCTION price(x numeric) RETURNS numeric LANGUAGE sql AS 'SELECT x * 1.5 + 1'; SELECT price(2.25), price(2)
SELECT price(2)
CREATE OR REPLACE FUNCTION price(x numeric) RETURNS numeric LANGUAGE sql AS 'SELECT round(x / 3, 2)'
SELECT price(2)
BEGIN; DROP FUNCTION price; ROLLBACK; ALTER FUNCTION price(numeric) RENAME TO third
SELECT price(2)
ALTER FUNCTION third SET search_path = pg_catalog, pg_temp; SELECT third(1)
DROP FUNCTION third(int)
DROP FUNCTION third(decimal); DROP FUNCTION IF EXISTS third
-- Triggers
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  IF TG_TABLE_NAME = 'other' THEN NEW.missing = 1; END IF;
  IF NEW.v = 'skip' THEN RETURN NULL; ELSIF NEW.v = 'old' THEN RETURN OLD; END IF;
  NEW.v := coalesce(NEW.v, TG_OP); NEW.n = coalesce(OLD.n, NEW.n) + 1; SELECT now() INTO NEW.at; RETURN NEW; END $$
CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.v = NEW.v || TG_NAME; RETURN NEW; END $$
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF OLD.v = 'keep' THEN RETURN NEW; END IF;
  IF OLD.v = 'fail' THEN RAISE '%.% %', TG_TABLE_SCHEMA, TG_TABLE_NAME, OLD.id; END IF; RETURN OLD; END $$
CREATE TRIGGER z BEFORE UPDATE OF v ON t FOR EACH ROW WHEN (NEW.n > 2) EXECUTE PROCEDURE mark()
CREATE TRIGGER a BEFORE INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION touch()
CREATE TRIGGER k BEFORE DELETE ON t FOR EACH ROW EXECUTE FUNCTION keep()
CREATE TRIGGER k BEFORE DELETE ON t FOR EACH ROW EXECUTE FUNCTION keep()
CREATE TRIGGER x BEFORE DELETE ON t FOR EACH ROW EXECUTE FUNCTION missing()
CREATE TRIGGER x BEFORE INSERT ON t FOR EACH ROW WHEN (OLD.n > 0) EXECUTE FUNCTION keep()
SELECT touch()
INSERT INTO t VALUES (2, NULL), (3, 'skip'), (4, 'keep'), (5, 'old') RETURNING id, v, n, at = now()
INSERT INTO t SELECT a + 10, NULL FROM d
INSERT INTO t VALUES (6, 'a', 99)
INSERT INTO t VALUES (NULL, 'a')
UPDATE t SET v = NULL WHERE id = 2 RETURNING v, n
UPDATE t SET v = 'b' WHERE id = 2 RETURNING v, n
UPDATE t SET n = n WHERE id = 2 RETURNING v, n
UPDATE t SET v = '12345678' WHERE id = 2
UPDATE t SET v = 'skip' WHERE true
UPDATE t SET v = 'old' FROM d WHERE id = a RETURNING v, n
INSERT INTO t VALUES (2, NULL) ON CONFLICT (id) DO UPDATE SET v = excluded.v RETURNING v, n
INSERT INTO t VALUES (2, NULL) ON CONFLICT (id) DO UPDATE SET v = 'skip'
WITH x AS (INSERT INTO t VALUES (30, NULL) RETURNING v) SELECT * FROM x
COPY t (id, v) FROM STDIN
DELETE FROM t WHERE id IN (4, 11) RETURNING id
BEGIN; SAVEPOINT s; DROP TRIGGER k ON t; DELETE FROM t WHERE id = 4; ROLLBACK TO s; DELETE FROM t WHERE id = 4; COMMIT
ALTER TABLE t ADD u uuid DEFAULT gen_random_uuid()
SELECT id, v, n FROM t ORDER BY id
CREATE TABLE child (id int PRIMARY KEY, v text, m mood, p int REFERENCES t ON DELETE CASCADE,
  q int REFERENCES t ON DELETE SET NULL); INSERT INTO child VALUES (1, 'fail', 'sad', 1, 1), (2, 'a', 'sad', 4, 2)
CREATE TRIGGER k BEFORE DELETE ON child FOR EACH ROW EXECUTE FUNCTION keep()
CREATE TRIGGER m BEFORE UPDATE ON child FOR EACH ROW WHEN (OLD.* IS DISTINCT FROM NEW.* AND NEW.m < 'happy')
  EXECUTE FUNCTION mark()
DELETE FROM t WHERE id = 1
DELETE FROM t WHERE id = 2
ALTER TABLE child RENAME m TO feeling; ALTER FUNCTION mark RENAME TO stamp; UPDATE child SET p = 4 WHERE true
SELECT * FROM child ORDER BY id
ALTER TABLE child DROP feeling
DROP FUNCTION stamp
SELECT tgname, tgtype, proname FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid WHERE NOT tgisinternal ORDER BY 1
SELECT pg_get_triggerdef(oid) FROM pg_trigger WHERE tgname = 'a'
SELECT pronargs, prosrc, pg_get_function_arguments(oid), pg_get_function_result(oid) FROM pg_proc
  WHERE proname = 'ratio'
DROP FUNCTION stamp CASCADE; DROP TRIGGER IF EXISTS z ON t; DROP TRIGGER IF EXISTS z ON missing
DROP TRIGGER z ON t
CREATE SCHEMA s; CREATE FUNCTION s.f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN END'
CREATE OR REPLACE TRIGGER a BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION s.f()
INSERT INTO t VALUES (40, 'a')
DROP SCHEMA s
DROP SCHEMA s CASCADE; INSERT INTO t VALUES (40, 'a')
TRUNCATE t CASCADE; SELECT count(*) FROM t
-- AFTER triggers
CREATE TABLE log (id serial PRIMARY KEY, what text CHECK (what NOT LIKE '%bad%'));
  CREATE TABLE a (id int PRIMARY KEY, v text UNIQUE);
  CREATE TABLE b (id int PRIMARY KEY, v text REFERENCES a (v) ON UPDATE CASCADE ON DELETE SET NULL,
  p int REFERENCES a ON DELETE CASCADE, up int REFERENCES b ON DELETE CASCADE)
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE k int; BEGIN SELECT count(*) INTO k FROM a;
  INSERT INTO log (what) VALUES (concat_ws(' ', TG_NAME, TG_WHEN, TG_LEVEL, TG_OP, TG_TABLE_NAME, OLD.id, OLD.v,
  NEW.id, NEW.v, k)); RETURN NULL; END $$
CREATE TRIGGER w AFTER UPDATE OF v ON a FOR ROW WHEN (OLD.v <> NEW.v) EXECUTE FUNCTION note();
  CREATE TRIGGER r AFTER INSERT OR UPDATE OR DELETE ON a FOR EACH ROW EXECUTE FUNCTION note();
  CREATE TRIGGER e AFTER INSERT OR UPDATE OR DELETE ON a EXECUTE FUNCTION note();
  CREATE TRIGGER k BEFORE DELETE ON a FOR EACH ROW EXECUTE FUNCTION keep();
  CREATE TRIGGER r AFTER UPDATE OR DELETE ON b FOR EACH ROW EXECUTE FUNCTION note();
  CREATE TRIGGER e AFTER DELETE ON b FOR EACH STATEMENT EXECUTE FUNCTION note()
CREATE TRIGGER x AFTER INSERT ON a WHEN (NEW.id > 0) EXECUTE FUNCTION note()
SELECT tgtype, pg_get_triggerdef(oid) FROM pg_trigger WHERE tgname IN ('e', 'r') ORDER BY 1
INSERT INTO a VALUES (1, 'a'), (2, 'b'), (3, 'keep') RETURNING *
INSERT INTO a VALUES (4, 'd'), (5, 'bad') RETURNING *
INSERT INTO a VALUES (4, 'd'), (5, 'a')
UPDATE a SET v = v WHERE id = 1
UPDATE a SET v = 'x' WHERE false
DELETE FROM a WHERE id = 3
SELECT what FROM log ORDER BY id; TRUNCATE log
INSERT INTO a VALUES (1, 'a'), (4, 'd'), (2, 'c') ON CONFLICT (id) DO UPDATE SET v = excluded.v
INSERT INTO a VALUES (1, 'z') ON CONFLICT (id) DO UPDATE SET v = 'z' WHERE false
INSERT INTO a VALUES (1, 'z') ON CONFLICT DO NOTHING
INSERT INTO a SELECT id + 10 FROM a WHERE id = 1
COPY a FROM STDIN
SELECT what FROM log ORDER BY id; TRUNCATE log
INSERT INTO b VALUES (1, 'a', 2, NULL), (2, NULL, NULL, 1), (3, 'd', NULL, NULL)
UPDATE a SET v = 'e' WHERE id = 1
DELETE FROM a WHERE id = 2
DELETE FROM a WHERE id = 4
SELECT what FROM log ORDER BY id; TRUNCATE log
WITH x AS (DELETE FROM b WHERE id = 3 RETURNING id) INSERT INTO a SELECT id + 30 FROM x
SELECT what FROM log ORDER BY what; TRUNCATE log
BEGIN; INSERT INTO a VALUES (6); SAVEPOINT s; INSERT INTO a VALUES (7); SELECT count(*) FROM log
INSERT INTO a VALUES (8, 'bad')
ROLLBACK TO s; COMMIT
DO $$ BEGIN INSERT INTO a VALUES (8, 'bad'); EXCEPTION WHEN check_violation THEN INSERT INTO a VALUES (9); END $$
TRUNCATE a CASCADE
SELECT what FROM log ORDER BY id; TRUNCATE log
CREATE TABLE c (id int PRIMARY KEY, p int REFERENCES a DEFERRABLE INITIALLY DEFERRED, m mood, j jsonb, x numeric(5, 2));
  CREATE FUNCTION act() RETURNS trigger LANGUAGE plpgsql SET search_path = public AS $$ DECLARE k int; BEGIN
  IF NEW.id % 10 > 0 THEN INSERT INTO c VALUES (NEW.id - 1, NEW.p, NEW.m, NEW.j, NEW.x * 2) RETURNING id INTO k; END IF;
  IF NEW.p < 9 AND NOT EXISTS (SELECT 1 FROM a WHERE id = NEW.p) THEN INSERT INTO a VALUES (NEW.p); END IF;
  BEGIN INSERT INTO log (what) VALUES (k || (NEW.j->>'a')); PERFORM 1 FROM c WHERE id = NEW.id FOR UPDATE;
  IF FOUND AND NEW.id = 2 THEN INSERT INTO a VALUES (99, 'bad'); END IF; RETURN NEW;
  EXCEPTION WHEN check_violation THEN INSERT INTO log (what) VALUES (SQLSTATE); END; RETURN NEW; END $$;
  CREATE TRIGGER act AFTER INSERT ON c FOR EACH ROW EXECUTE FUNCTION act(); INSERT INTO c VALUES (2, 1)
DELETE FROM c WHERE true; SET search_path = pg_catalog
INSERT INTO public.c VALUES (3, 2, 'sad', '{"a":"b"}', 1.25)
RESET search_path
INSERT INTO c VALUES (10, 9)
SELECT id, p, m, x FROM c ORDER BY id; SELECT what FROM log ORDER BY id; TRUNCATE log
CREATE OR REPLACE FUNCTION act() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE id int; BEGIN
  IF NEW.id = 20 THEN DELETE FROM c WHERE id = id; ELSIF NEW.id = 21 THEN DELETE FROM c new WHERE new.id = 1;
  ELSIF NEW.id = 22 THEN DELETE FROM missing WHERE true; ELSIF NEW.id = 23 THEN RAISE 'no %', NEW.id; END IF; END $$
INSERT INTO c VALUES (20)
INSERT INTO c VALUES (21)
INSERT INTO c VALUES (22)
INSERT INTO c VALUES (23)
INSERT INTO c VALUES (24)
-- NEW and OLD as JSON
CREATE TABLE doc (id int PRIMARY KEY, v text, m mood, j jsonb, ok boolean, day date);
  CREATE TABLE audit (id serial PRIMARY KEY, was jsonb, now json);
  CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  INSERT INTO audit (was, now) VALUES (to_jsonb(OLD), row_to_json(NEW.*)); RETURN NULL; END $$;
  CREATE FUNCTION label() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  NEW.m = 'sad'; NEW.v = to_json(NEW)->>'m'; RETURN NEW; END $$;
  CREATE TRIGGER r AFTER INSERT OR UPDATE OR DELETE ON doc FOR EACH ROW EXECUTE FUNCTION audit();
  CREATE TRIGGER s AFTER UPDATE ON doc EXECUTE FUNCTION audit();
  CREATE TRIGGER l BEFORE UPDATE ON doc FOR EACH ROW WHEN (to_jsonb(OLD) <> to_jsonb(NEW)) EXECUTE FUNCTION label()
INSERT INTO doc VALUES (1, '"1"', NULL, '{"a":[1]}', true, '2020-01-02'); UPDATE doc SET ok = NULL WHERE true
DELETE FROM doc WHERE true; SELECT was IS NULL, was->>'v', was->'j'->'a'->>0, replace(now::text, ' ', '')
  FROM audit ORDER BY id
-- Calls that access tables
CREATE TABLE item (id int PRIMARY KEY, v text, x numeric(5, 2), up int REFERENCES item DEFERRABLE INITIALLY DEFERRED);
  CREATE FUNCTION put(k int, parent int) RETURNS int STRICT LANGUAGE plpgsql AS $$ BEGIN
  INSERT INTO item VALUES (k, 'v' || k, k * 1.25, parent); IF k = 8 THEN RAISE 'eight'; END IF;
  IF k <> 9 THEN RETURN (SELECT count(*) FROM item); END IF;
  EXCEPTION WHEN unique_violation OR division_by_zero THEN RETURN -1; END $$; SELECT put(1, 1)
SELECT * FROM put(2, '1') AS p
SELECT put(1, 1); SELECT put(3, NULL)
SELECT put(1 / 0, 1)
SELECT put(8, 1)
SELECT put(9, 1)
SELECT put(7, 1); SELECT 1 / 0
BEGIN READ ONLY; SELECT put(7, 1)
SELECT put(7, 1)
ROLLBACK; BEGIN; SELECT put(7, 1); ROLLBACK
CREATE FUNCTION put_both(k int) RETURNS int LANGUAGE plpgsql SET search_path = public
  AS 'BEGIN PERFORM put(k, 1); RETURN put(k + 1, 2); END'
DO $$ DECLARE k int; BEGIN k := put_both(5); PERFORM put_both(7); EXCEPTION WHEN raise_exception THEN
  INSERT INTO item (id, v) VALUES (10, k); END $$
SET search_path = pg_catalog; SELECT public.put_both(3); RESET search_path
CREATE FUNCTION migrate() RETURNS void LANGUAGE plpgsql AS 'BEGIN CREATE TABLE made (n serial); END'
SELECT migrate(); SELECT * FROM made
CREATE FUNCTION refill(int) RETURNS int LANGUAGE sql
  AS 'DELETE FROM made WHERE true; INSERT INTO made VALUES ($1), (0) RETURNING n'; SELECT refill(4)
CREATE FUNCTION total() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT sum(n) FROM made); END'
BEGIN READ ONLY; SELECT total(); COMMIT
SELECT * FROM item ORDER BY id
-- Inlined functions
CREATE FUNCTION child_of(id int) RETURNS int LANGUAGE sql STABLE
  AS 'SELECT id FROM item WHERE up = child_of.id ORDER BY id DESC; -- the last one';
  CREATE FUNCTION below(int) RETURNS int LANGUAGE sql STABLE STRICT AS 'SELECT count(*) FROM item WHERE id < $1';
  CREATE FUNCTION cost(k text, f numeric) RETURNS numeric LANGUAGE sql STABLE AS 'SELECT x * f FROM item WHERE v = k';
  CREATE FUNCTION scaled(k int) RETURNS bigint LANGUAGE sql STABLE AS 'SELECT sum(k) FROM item';
  CREATE FUNCTION second(k int) RETURNS text LANGUAGE sql STABLE SET search_path = public
  AS 'SELECT below(id) FROM item WHERE id > k ORDER BY id DESC LIMIT 3 OFFSET 1'
SELECT child_of(1); SELECT * FROM below(NULL); SELECT below(twice(2)); SELECT scaled(2)
SELECT id, child_of(id), below(up), below(child_of(up)), second(id) FROM item ORDER BY id
SELECT cost('v1', 2), cost(v, 1.5), cost(v, x) FROM item ORDER BY id
SELECT id FROM item WHERE id = child_of(up) ORDER BY below(id) DESC
SELECT below(up), sum(below(id)) FROM item GROUP BY up ORDER BY up
WITH item AS (SELECT 3 AS id) SELECT below(id) FROM item
SELECT n, below(id) FROM made LEFT JOIN item ON id = n ORDER BY n
INSERT INTO made VALUES (below(3)) RETURNING n
UPDATE made SET n = below(n) WHERE n > child_of(1) RETURNING n
DELETE FROM made WHERE n = below(1)
CREATE VIEW counted AS SELECT below(n) FROM made; SELECT * FROM counted ORDER BY 1
SET search_path = pg_catalog; SELECT 1, public.second(1); RESET search_path
-- Volatile outputs
CREATE SEQUENCE vs; CREATE TABLE vt (k int PRIMARY KEY, s text); INSERT INTO vt VALUES (1, 'c'), (2, 'a'), (3, 'b')
SELECT nextval('vs'), s || currval('vs'), k FROM vt ORDER BY s
SELECT nextval('vs'), k FROM vt ORDER BY s LIMIT 1 OFFSET 1
SELECT nextval('vs'), k FROM vt ORDER BY k LIMIT 1 OFFSET 1
SELECT nextval('vs'), k FROM vt ORDER BY s LIMIT 2 FOR UPDATE SKIP LOCKED
SELECT nextval('vs') AS n FROM vt ORDER BY n DESC
SELECT nextval('vs') + i FROM generate_series(1, 3) i ORDER BY 1 DESC
SELECT s || nextval('vs') * sum(k) + rank() OVER (ORDER BY s) FROM vt GROUP BY s ORDER BY sum(k) LIMIT 2
SELECT a.s || nextval('vs') || (SELECT max(s) FROM vt WHERE k >= b.k) FROM vt a JOIN vt b USING (k) ORDER BY b.s
INSERT INTO vt SELECT nextval('vs'), s FROM vt ORDER BY s RETURNING k, s
SELECT nextval('vs') + 1 FROM vt ORDER BY nextval('vs') + 1 DESC
SELECT x FROM vt, LATERAL (SELECT nextval('vs') AS x, vt.s) l ORDER BY x
