-- schema/routines.test.ts compares these statements with PostgreSQL.
CREATE FUNCTION throw(code text) RETURNS int LANGUAGE plpgsql
  AS $$ BEGIN RAISE 'no' USING ERRCODE = code, DETAIL = 'why', HINT = 'how'; END $$
SELECT throw('PT402')
SELECT throw('00000')
DO $$ BEGIN RAISE SQLSTATE 'AB123'; EXCEPTION WHEN raise_exception THEN NULL; END $$
DO $$ BEGIN PERFORM throw('AB123'); EXCEPTION WHEN SQLSTATE 'AB000' THEN RAISE '%', SQLSTATE; END $$
CREATE FUNCTION describe_error(code text) RETURNS text LANGUAGE plpgsql AS $$ DECLARE s text; m text; d text; h text;
  BEGIN RETURN throw(code); EXCEPTION WHEN OTHERS THEN
  GET STACKED DIAGNOSTICS s = RETURNED_SQLSTATE, m = MESSAGE_TEXT, d = PG_EXCEPTION_DETAIL, h = PG_EXCEPTION_HINT;
  RETURN concat_ws('/', s, m, d, h); END $$
SELECT describe_error('U0001'), describe_error('unique_violation')
SELECT describe_error('P0004')
SELECT describe_error('57014')
CREATE TABLE crate (id int PRIMARY KEY, label text NOT NULL DEFAULT '')
CREATE FUNCTION pack(k int, l text, OUT d text) LANGUAGE plpgsql AS $$ DECLARE s text; t text; c text; n text;
  BEGIN INSERT INTO crate VALUES (k, l); EXCEPTION WHEN unique_violation THEN
  GET STACKED DIAGNOSTICS d = PG_EXCEPTION_DETAIL, s = SCHEMA_NAME, t = TABLE_NAME, n = CONSTRAINT_NAME;
  d := concat_ws('/', d, s, t, n); WHEN OTHERS THEN GET STACKED DIAGNOSTICS d = COLUMN_NAME; END $$
SELECT pack(1, 'a'), pack(1, 'b'), pack(2, NULL)
SELECT pack(1, 'b')
DO $$ DECLARE m text; BEGIN GET STACKED DIAGNOSTICS m = MESSAGE_TEXT; END $$
CREATE FUNCTION stamp_crate() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  NEW.label := concat(NEW.label, '/', TG_NARGS, TG_ARGV[0], TG_ARGV[9], TG_ARGV::text); RETURN NEW; END $$
CREATE TRIGGER stamp_a BEFORE INSERT ON crate FOR EACH ROW EXECUTE FUNCTION stamp_crate('it''s', Word, 007, 1.50, '')
CREATE TRIGGER stamp_b BEFORE INSERT ON crate FOR EACH ROW EXECUTE FUNCTION stamp_crate()
INSERT INTO crate VALUES (2) RETURNING label
CREATE TABLE jar (id int PRIMARY KEY, crate int REFERENCES crate ON DELETE CASCADE, kg numeric(4,1), tags text[])
CREATE TABLE jar_log (n serial PRIMARY KEY, what text)
CREATE FUNCTION log_jars() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  IF TG_OP = 'INSERT' THEN INSERT INTO jar_log (what) SELECT concat(count(*), '+', sum(added.kg)) FROM added;
  ELSIF TG_OP = 'DELETE' THEN INSERT INTO jar_log (what) SELECT r::text FROM removed r ORDER BY id;
  ELSE INSERT INTO jar_log (what) SELECT o.kg || '>' || added.kg FROM removed AS o JOIN added USING (id) ORDER BY id;
  END IF; RETURN NULL; END $$
CREATE TRIGGER jar_i AFTER INSERT ON jar REFERENCING NEW TABLE added EXECUTE FUNCTION log_jars()
CREATE TRIGGER jar_u AFTER UPDATE ON jar REFERENCING NEW TABLE added OLD TABLE AS removed EXECUTE FUNCTION log_jars()
CREATE TRIGGER jar_d AFTER DELETE ON jar REFERENCING OLD TABLE AS removed EXECUTE FUNCTION log_jars()
CREATE TRIGGER bad AFTER INSERT ON jar REFERENCING OLD TABLE removed EXECUTE FUNCTION log_jars()
CREATE TRIGGER bad AFTER INSERT OR UPDATE ON jar REFERENCING NEW TABLE added EXECUTE FUNCTION log_jars()
CREATE TRIGGER bad AFTER UPDATE ON jar REFERENCING NEW TABLE a OLD TABLE a EXECUTE FUNCTION log_jars()
INSERT INTO jar VALUES (1, 1, 1.5, '{a,b}'), (2, 2, 2, NULL)
INSERT INTO jar SELECT * FROM jar WHERE false
INSERT INTO jar VALUES (2, 2, 5), (3, 1, 7) ON CONFLICT (id) DO UPDATE SET kg = excluded.kg
WITH a AS (INSERT INTO jar VALUES (4, 2, 1)) INSERT INTO jar VALUES (5, 2, 1)
ALTER TABLE jar ADD COLUMN lid char(3) DEFAULT 'x'
UPDATE jar SET kg = kg WHERE id < 3
DELETE FROM crate WHERE id = 1
SELECT what FROM jar_log ORDER BY n
SELECT pg_get_triggerdef(oid), tgnargs, tgoldtable, tgnewtable FROM pg_trigger
  WHERE tgname IN ('stamp_a', 'jar_u') ORDER BY tgname
TRUNCATE jar_log
CREATE FUNCTION log_depth() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  INSERT INTO jar_log (what) VALUES (TG_NAME || pg_trigger_depth());
  IF TG_OP = 'UPDATE' THEN UPDATE jar SET kg = pg_trigger_depth() WHERE id = NEW.id; END IF; RETURN OLD; END $$
CREATE TRIGGER again AFTER UPDATE ON jar FOR EACH ROW WHEN (pg_trigger_depth() < 2) EXECUTE FUNCTION log_depth()
CREATE TRIGGER early BEFORE DELETE ON jar FOR EACH ROW EXECUTE FUNCTION log_depth()
CREATE TRIGGER late AFTER DELETE ON jar FOR EACH ROW WHEN (pg_trigger_depth() = 1) EXECUTE FUNCTION log_depth()
UPDATE jar SET kg = 9 WHERE id = 2
DELETE FROM jar WHERE id = 2
DELETE FROM crate WHERE id = 2
SELECT what, pg_catalog.pg_trigger_depth() FROM jar_log ORDER BY n
CREATE FUNCTION joined(glue text, VARIADIC parts numeric[]) RETURNS text LANGUAGE plpgsql
  AS $$ BEGIN RETURN array_to_string(parts, glue, '?'); END $$
SELECT joined('-', 1), joined('-', 1, 2.50, NULL, '3.125'), joined('+', VARIADIC ARRAY[1, 2])
SELECT joined(glue => '+', VARIADIC parts => '{4,5}')
SELECT joined('-')
SELECT joined('-', ARRAY[1])
SELECT joined('-', 1, true)
SELECT joined(glue => '-', parts => 1)
CREATE FUNCTION spread(VARIADIC words text[] DEFAULT '{none}') RETURNS SETOF text LANGUAGE sql AS 'SELECT unnest(words)'
SELECT * FROM spread('a', 'b') a, spread() b, spread(VARIADIC '{c}') c ORDER BY 1
SELECT provariadic, pg_get_function_arguments(oid) FROM pg_proc WHERE proname = 'joined'
CREATE FUNCTION misplaced(VARIADIC a int[], b int) RETURNS int LANGUAGE sql AS 'SELECT 1'
CREATE FUNCTION misplaced(VARIADIC a int) RETURNS int LANGUAGE sql AS 'SELECT 1'
BEGIN
CREATE OR REPLACE FUNCTION pg_temp.brief(k int) RETURNS crate LANGUAGE sql AS 'INSERT INTO crate VALUES (k) RETURNING *'
SELECT id FROM pg_temp.brief(7); DROP FUNCTION IF EXISTS pg_temp.brief(int)
COMMIT
CREATE FUNCTION pg_temp.brief() RETURNS int RETURN 1; SELECT pg_temp.brief()
SELECT brief()
CREATE OR REPLACE FUNCTION pg_temp.brief() RETURNS int RETURN 2
SELECT pg_temp.brief()
DROP FUNCTION pg_temp.brief
SELECT pg_temp.brief()
CREATE FUNCTION pg_temp.brief() RETURNS int RETURN 3
DISCARD TEMP
SELECT pg_temp.brief()
CREATE TABLE tin (a int, b text); CREATE TABLE tin_copy (a int, b text)
CREATE FUNCTION copy_tins() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE r record; BEGIN
  INSERT INTO tin_copy SELECT * FROM added; UPDATE tin_copy c SET b = to_jsonb(n) FROM added n WHERE n.a = c.a;
  DELETE FROM tin_copy USING added WHERE added.a + 1 = tin_copy.a;
  FOR r IN SELECT * FROM added LOOP INSERT INTO tin_copy VALUES (-r.a, r.b); END LOOP; RETURN NULL; END $$
CREATE TRIGGER copy_tins AFTER INSERT ON tin REFERENCING NEW TABLE added EXECUTE FUNCTION copy_tins()
INSERT INTO tin VALUES (1, 'x'), (2, NULL)
SELECT * FROM tin_copy ORDER BY a
CREATE TABLE vote (id int PRIMARY KEY, weight int)
CREATE TABLE share (id int, part text)
CREATE FUNCTION note_share() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  INSERT INTO share SELECT NEW.id, NEW.weight || '/' || sum(a.weight) || '/' || sum(r.weight)
    FROM added a JOIN removed r USING (id);
  RETURN NULL; END $$
CREATE TRIGGER note_share AFTER UPDATE ON vote REFERENCING NEW TABLE added OLD TABLE removed
  FOR EACH ROW WHEN (NEW.id > 1) EXECUTE FUNCTION note_share()
INSERT INTO vote VALUES (1, 1), (2, 2), (3, 3)
UPDATE vote SET weight = weight * 10 WHERE true
UPDATE vote SET weight = 7 WHERE id = 3
SELECT * FROM share ORDER BY id, part
CREATE FUNCTION shout(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN
  RAISE INFO 'raised a %', n; RAISE NOTICE 'raised b' USING DETAIL = 'd', HINT = 'h'; RAISE WARNING 'raised c';
  RAISE NOTICE 'raised d' USING ERRCODE = 'unique_violation'; RAISE DEBUG 'raised e'; RETURN 1 / n; END $$
SELECT shout(n) FROM generate_series(1, 2) n
SELECT shout(0)
DO $$ BEGIN PERFORM shout(0); EXCEPTION WHEN division_by_zero THEN RAISE NOTICE 'raised again'; END $$
CREATE FUNCTION shout_vote() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  RAISE NOTICE 'raised % %', TG_WHEN, NEW.id; RETURN NEW; END $$
CREATE TRIGGER shout_before BEFORE INSERT ON vote FOR EACH ROW EXECUTE FUNCTION shout_vote()
CREATE TRIGGER shout_after AFTER INSERT ON vote FOR EACH ROW EXECUTE FUNCTION shout_vote()
INSERT INTO vote VALUES (4, 1), (5, 1)
INSERT INTO vote VALUES (6, 1), (5, 1)
SET client_min_messages = warning; SELECT shout(1); RESET client_min_messages
CREATE FUNCTION tuned(n int) RETURNS int LANGUAGE plpgsql SET statement_timeout = '1min' SET work_mem = '8MB' AS $$
  #variable_conflict use_variable
  BEGIN SET LOCAL enable_seqscan = off; SET LOCAL random_page_cost = 1.5;
  RETURN (SELECT n FROM (VALUES (7)) v (n)); END $$;
SELECT tuned(1);
SELECT tuned(1) + tuned(2);
BEGIN;
DO $$ BEGIN SET LOCAL statement_timeout = 50000; END $$;
SHOW statement_timeout;
COMMIT;
SELECT current_setting('statement_timeout') = '50s';
CREATE TABLE doubled (id int PRIMARY KEY, n int, twice int GENERATED ALWAYS AS (n * 2) STORED, seen text);
CREATE FUNCTION see_twice() RETURNS trigger LANGUAGE plpgsql
  AS $$ BEGIN NEW.seen = concat(OLD.twice, '/', NEW.twice); NEW.twice = 1; RETURN NEW; END $$;
CREATE TRIGGER see BEFORE INSERT OR UPDATE ON doubled FOR EACH ROW EXECUTE FUNCTION see_twice();
INSERT INTO doubled (id, n) VALUES (1, 5) RETURNING twice, seen;
UPDATE doubled SET n = 6 WHERE id = 1 RETURNING twice, seen;
INSERT INTO doubled (id, n) VALUES (1, 7) ON CONFLICT (id) DO UPDATE SET n = excluded.n RETURNING twice, seen;
CREATE TABLE recomputed (twice int);
CREATE FUNCTION note_twice() RETURNS trigger LANGUAGE plpgsql
  AS $$ BEGIN INSERT INTO recomputed VALUES (NEW.twice); RETURN NULL; END $$;
CREATE TRIGGER note AFTER UPDATE OF twice ON doubled FOR EACH ROW EXECUTE FUNCTION note_twice();
CREATE OR REPLACE FUNCTION see_twice() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.n = 20; RETURN NEW; END $$;
UPDATE doubled SET seen = 'with a BEFORE trigger' WHERE id = 1;
DROP TRIGGER see ON doubled;
UPDATE doubled SET seen = 'without one' WHERE id = 1;
UPDATE doubled SET n = 21 WHERE id = 1;
SELECT twice FROM recomputed ORDER BY 1;
CREATE TABLE coded (id serial, code text DEFAULT 'C-' || nextval('coded_id_seq'), n int);
INSERT INTO coded (id) VALUES (7) RETURNING code;
ALTER TABLE coded ALTER code SET DEFAULT nextval('no_such_sequence');
ALTER TABLE coded ALTER n SET DEFAULT 1 + nextval('no_such_sequence'::regclass);
CREATE TABLE miscoded (code text DEFAULT 'C-' || nextval('no_such_sequence'));
