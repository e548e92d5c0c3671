CREATE TYPE tone AS ENUM ('calm', 'loud')
CREATE TABLE typed (s smallint, i int, b bigint, n numeric, r real, d float8, t text, v varchar(9), c char(3), e tone,
  day date, ts timestamp, j jsonb, u uuid, a int[])
INSERT INTO typed VALUES (1, 2, 3, 4, 5, 6, 't', 'v', 'c', 'calm', '2020-01-01', '2020-01-01', '1', gen_random_uuid(), '{1}')
CREATE FUNCTION pick(x int) RETURNS text RETURN 'int'
CREATE FUNCTION pick(x bigint) RETURNS text RETURN 'bigint'
SELECT pick(1), pick(10000000000), pick(i), pick(b) FROM typed
SELECT pick(s) FROM typed
SELECT pick('1')
SELECT pick(n) FROM typed
CREATE FUNCTION pick(x float8) RETURNS text RETURN 'float8'
SELECT pick(s), pick(n), pick(r), pick(1.5), pick('1'), pick(NULL) FROM typed
CREATE FUNCTION pick(x text) RETURNS text RETURN 'text'
CREATE FUNCTION pick(x varchar) RETURNS text RETURN 'varchar'
CREATE FUNCTION pick(x tone) RETURNS text RETURN 'tone'
CREATE FUNCTION pick(x timestamptz) RETURNS text RETURN 'timestamptz'
CREATE FUNCTION pick(x timestamp) RETURNS text RETURN 'timestamp'
CREATE FUNCTION pick(x bigint[]) RETURNS text RETURN 'bigint[]'
CREATE FUNCTION pick(x typed) RETURNS text LANGUAGE sql AS $$ SELECT 'row' $$
CREATE FUNCTION pick() RETURNS int RETURN 0
SELECT pick('1'), pick(NULL), pick(t), pick(v), pick(c), pick(e), pick(day), pick(ts), pick(a), pick(typed), pick() FROM typed
SELECT pick(j) FROM typed
SELECT pick(1, 2)
SELECT pick(x => 1), pick(pick(1)), pick(sum(i)), pick((SELECT b FROM typed)) FROM typed
CREATE FUNCTION pick(y integer) RETURNS text RETURN 'again'
CREATE FUNCTION pick(y public.tone) RETURNS text RETURN 'again'
CREATE OR REPLACE FUNCTION pick(x public.tone) RETURNS text RETURN 'replaced'
SELECT pick(e), pick(i) FROM typed
SELECT 'pick(int4)'::regprocedure::text, 'pick(tone)'::regprocedure::text
SELECT 'pick(uuid)'::regprocedure
SELECT to_regprocedure('pick(uuid)') IS NULL, to_regprocedure('pick(text)') IS NULL
DO $$ BEGIN DROP FUNCTION pick; EXCEPTION WHEN ambiguous_function THEN RAISE NOTICE 'raised ambiguous'; END $$
SELECT count(DISTINCT oid), bool_and(pg_function_is_visible(oid)) FROM pg_proc WHERE proname = 'pick'
SELECT 'pick'::regproc
DROP FUNCTION pick
DROP FUNCTION IF EXISTS pick
DROP FUNCTION pick(uuid)
GRANT EXECUTE ON FUNCTION pick TO public
GRANT EXECUTE ON FUNCTION pick(double precision) TO public
CREATE VIEW picked AS SELECT pick(i) AS by_int, pick(t) AS by_text FROM typed
DROP FUNCTION pick(int)
DROP FUNCTION pick(bigint)
ALTER FUNCTION pick(int) RENAME TO chosen
SELECT *, pick(1), chosen(1) FROM picked
ALTER FUNCTION chosen(int) RENAME TO pick
CREATE FUNCTION other(x text) RETURNS text RETURN 'other'
ALTER FUNCTION other(text) RENAME TO pick
DROP FUNCTION pick(int) CASCADE
SELECT * FROM picked
CREATE FUNCTION pair(a int, b text) RETURNS text RETURN 'int, text'
CREATE FUNCTION pair(a int, b int) RETURNS text RETURN 'int, int'
CREATE FUNCTION pair(p int, q date, z int DEFAULT 0) RETURNS text RETURN 'named'
SELECT pair(1, '2'), pair(1, 2), pair(q => '2020-01-01', p => 1), pair(1, current_date), pair(1, NULL, 3)
DROP FUNCTION pair(int, text)
SELECT pair(1, '2')
CREATE FUNCTION pair(a int, b int, c int DEFAULT 0) RETURNS text RETURN 'default'
SELECT pair(1, 2)
CREATE FUNCTION many(VARIADIC a int[]) RETURNS text RETURN 'variadic'
CREATE FUNCTION many(a int) RETURNS text RETURN 'one'
SELECT many(1), many(1, 2), many(VARIADIC ARRAY[1])
CREATE SCHEMA further
CREATE FUNCTION further.many(a int) RETURNS text RETURN 'hidden'
CREATE FUNCTION further.many(a text) RETURNS text RETURN 'further'
SET search_path = public, further
SELECT many(1), many('x'), further.many(1)
DROP FUNCTION many(text)
RESET search_path
CREATE FUNCTION series(n int) RETURNS TABLE (k int) LANGUAGE sql AS 'SELECT generate_series FROM generate_series(1, n)'
CREATE FUNCTION series(n text) RETURNS TABLE (k text) LANGUAGE plpgsql AS $$ BEGIN k := n; RETURN NEXT; END $$
SELECT * FROM series(2), series('x') s(t)
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.i := keep(NEW.i); RETURN NEW; END'
CREATE FUNCTION keep(n int) RETURNS int RETURN n + 100
CREATE FUNCTION keep(n text) RETURNS int LANGUAGE sql AS 'SELECT keep(n::int)'
CREATE TRIGGER keep BEFORE INSERT ON typed FOR EACH ROW EXECUTE FUNCTION keep()
DROP FUNCTION keep(text)
INSERT INTO typed (i) VALUES (1) RETURNING i
CREATE TABLE account (id int PRIMARY KEY, balance int CHECK (balance >= 0))
INSERT INTO account VALUES (1, 100), (2, 0)
CREATE PROCEDURE transfer(source int, target int, amount int DEFAULT 10) LANGUAGE plpgsql AS $$ BEGIN
  UPDATE account SET balance = balance + amount WHERE id = target;
  UPDATE account SET balance = balance - amount WHERE id = source;
  RAISE NOTICE 'raised %', amount; END $$
CALL transfer(1, 2)
CALL transfer(1, 2, amount => 500)
BEGIN; CALL transfer(target => 2, source => 1, amount => 5); SELECT * FROM account ORDER BY id; ROLLBACK
SELECT * FROM account ORDER BY id
SELECT transfer(1, 2)
CALL many(1)
CALL nothing()
CALL transfer(1)
CREATE PROCEDURE idle() LANGUAGE plpgsql AS 'BEGIN END'
CALL idle()
CREATE PROCEDURE reset_all() BEGIN ATOMIC UPDATE account SET balance = 50 WHERE true; SELECT 1; END
CALL reset_all()
CREATE PROCEDURE bump(INOUT n int, step int) LANGUAGE plpgsql AS 'BEGIN n := n + step; END'
CREATE PROCEDURE total(lowest int, OUT n bigint, OUT amount bigint) LANGUAGE sql
  AS 'SELECT count(*), sum(balance) FROM account WHERE id >= lowest'
CREATE PROCEDURE take(OUT was int, who int) LANGUAGE plpgsql AS $$ BEGIN
  SELECT balance INTO was FROM account WHERE id = who; UPDATE account SET balance = 0 WHERE id = who; END $$
CALL bump(1, 2)
CALL total(1, NULL, NULL)
CALL total(1)
CALL take(NULL, 2)
CREATE FUNCTION use_procedures() RETURNS text LANGUAGE plpgsql AS $$ DECLARE a int := 1; c bigint; s bigint; BEGIN
  CALL bump(a, 5); CALL bump(step => a, n => a); CALL transfer(1, 2, 1); CALL idle(); CALL total(2, c, s);
  RETURN concat_ws(' ', a, c, s, FOUND); END $$
SELECT use_procedures()
SELECT use_procedures() || '!' FROM account WHERE id = 1
DO 'BEGIN CALL bump(1, 1); END'
DO $$ BEGIN CALL transfer(1, 2, 999); EXCEPTION WHEN check_violation THEN RAISE NOTICE 'raised caught'; END $$
CREATE PROCEDURE make_table(name text) LANGUAGE plpgsql AS $$ BEGIN EXECUTE format('CREATE TABLE %I (n int)', name); END $$
CALL make_table('made'); SELECT count(*) FROM made
CREATE FUNCTION still() RETURNS void STABLE LANGUAGE plpgsql AS 'BEGIN CALL transfer(1, 2); END'
SELECT still()
CREATE FUNCTION pay() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN CALL transfer(1, 2, NEW.n); RETURN NULL; END'
CREATE TRIGGER pay AFTER INSERT ON made FOR EACH ROW EXECUTE FUNCTION pay()
INSERT INTO made VALUES (3)
SELECT * FROM account ORDER BY id
CREATE PROCEDURE bad() STRICT LANGUAGE sql AS 'SELECT 1'
CREATE FUNCTION bad() LANGUAGE sql AS 'SELECT 1'
CREATE OR REPLACE FUNCTION idle() RETURNS void LANGUAGE sql AS 'SELECT 1'
SELECT proname, prokind, pg_get_function_arguments(oid), pg_get_function_result(oid), prorettype::regtype::text
  FROM pg_proc WHERE proname IN ('idle', 'total') ORDER BY 1
DROP FUNCTION idle()
DROP FUNCTION idle
DROP PROCEDURE many(int)
ALTER PROCEDURE idle RENAME TO lazy
GRANT EXECUTE ON PROCEDURE lazy TO public
DROP ROUTINE lazy
CREATE PROCEDURE twin(a int, OUT b int) LANGUAGE sql AS 'SELECT a'
CREATE PROCEDURE twin(a int, b int) LANGUAGE sql AS 'SELECT a'
DROP PROCEDURE twin(int, int)
DROP PROCEDURE twin(int, OUT int)
DROP PROCEDURE twin(int, int)
CREATE PROCEDURE log(INOUT line text) LANGUAGE sql AS $$SELECT line || '!'$$
CALL log('a'::text)
SELECT log(100.0) = 2
DROP PROCEDURE public.log(text)
DROP PROCEDURE IF EXISTS lazy
DROP PROCEDURE IF EXISTS total(int, bigint, bigint)
CALL total(1, NULL, NULL)
