-- routines.test.ts runs these statements on KalamDB and PostgreSQL. An indented line continues the previous one.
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
