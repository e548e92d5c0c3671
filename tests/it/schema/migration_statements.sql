CREATE TABLE person (id int PRIMARY KEY, name text, age int, CHECK (id > 0) NOT VALID)
INSERT INTO person VALUES (1, NULL, -1), (2, 'b', 2)
ALTER TABLE person ADD CONSTRAINT named CHECK (name IS NOT NULL) NOT VALID, ADD CONSTRAINT born CHECK (age >= 0) NOT VALID
SELECT conname, convalidated, pg_get_constraintdef(oid) LIKE '%NOT VALID' FROM pg_constraint
  WHERE conrelid = 'person'::regclass AND contype = 'c' ORDER BY 1
INSERT INTO person VALUES (3, NULL, 3)
UPDATE person SET age = 1 WHERE id = 1
UPDATE person SET age = age
ALTER TABLE person VALIDATE CONSTRAINT named
ALTER TABLE person ALTER age TYPE bigint USING age * 2
ALTER TABLE person ADD luck float8 DEFAULT random()
CREATE TABLE span (CHECK (a > 0), a int CHECK (a < b), b int CHECK (a < 9) CHECK (b > 0), CHECK (true))
SELECT conname FROM pg_constraint WHERE conrelid = 'span'::regclass AND contype = 'c' ORDER BY 1
ALTER TABLE person RENAME CONSTRAINT born TO aged
BEGIN; UPDATE person SET name = 'a', age = 0 WHERE id = 1; ALTER TABLE person VALIDATE CONSTRAINT named; ROLLBACK
SELECT conname, convalidated FROM pg_constraint WHERE conrelid = 'person'::regclass AND contype = 'c' ORDER BY 1
DELETE FROM person WHERE id = 1
ALTER TABLE person VALIDATE CONSTRAINT named
SELECT conname, convalidated FROM pg_constraint WHERE conrelid = 'person'::regclass AND contype = 'c' ORDER BY 1
CREATE EXTENSION IF NOT EXISTS plpgsql WITH SCHEMA pg_catalog
ALTER TABLE person ALTER age SET (n_distinct = -0.1), ALTER name SET STATISTICS 500, ADD nick text
ALTER TABLE person ALTER age RESET (n_distinct), ALTER nick SET STORAGE EXTERNAL
ALTER TABLE person ALTER age SET (n_district = 1)
ALTER TABLE person ALTER missing SET STATISTICS 1
ALTER TABLE person SET UNLOGGED
ALTER TABLE person SET LOGGED
CREATE SEQUENCE badge; CREATE VIEW people AS SELECT id FROM person
ALTER TABLE person OWNER TO postgres; ALTER TABLE badge OWNER TO postgres; ALTER VIEW people OWNER TO CURRENT_USER
ALTER SCHEMA further OWNER TO postgres; ALTER TYPE tone OWNER TO postgres; ALTER FUNCTION many(int) OWNER TO postgres
ALTER TABLE nobody OWNER TO postgres
ALTER FUNCTION many(uuid) OWNER TO postgres
ALTER TABLE badge RENAME TO ticket
SELECT nextval('ticket')
SELECT oidvectortypes(proargtypes) FROM pg_proc WHERE proname IN ('pair', 'still') ORDER BY 1
CREATE TABLE blob (b bytea); INSERT INTO blob VALUES ('\x005c41277f80ff')
SELECT b, b::text, ARRAY[b], concat(b) FROM blob
SET bytea_output = escape
SELECT b, b::text, ARRAY[b], concat(b), ROW(b) FROM blob
RESET bytea_output
CREATE EXTENSION IF NOT EXISTS "uuid-ossp" WITH SCHEMA public
CREATE TABLE team (id uuid DEFAULT public.uuid_generate_v4() NOT NULL, name text)
INSERT INTO team (name) VALUES ('a'), ('b') RETURNING length(id::text)
SELECT count(DISTINCT id), bool_and(public.uuid_generate_v4() <> id) FROM team
CREATE TABLE tale (body text); INSERT INTO tale VALUES ('tea'), ('No such drink is mentioned in this sentence at all.'),
  ('Green tea grows on the hills, and a cup of it costs 3 coins. Many years later, the old merchant sold black tea to '
  'sailors who wanted green limes, so he kept the tea for himself and drank it by the sea until the very end of his days.')
SELECT ts_headline('english', body, to_tsquery('english', q), o) FROM tale,
  unnest(ARRAY['tea', 'green & tea', 'tea | lime', 'merchant & sea', 'black <-> tea']) q,
  unnest(ARRAY['MaxFragments=1', 'MaxFragments=2, MaxWords=6, MinWords=2', 'MaxFragments=9, MaxWords=3, MinWords=1',
    'MaxFragments=3, MaxWords=9, MinWords=4, ShortWord=0, FragmentDelimiter=|']) o ORDER BY body, q, o
CREATE TABLE job (id int PRIMARY KEY, queue text, tries int); CREATE TABLE queue (name text, tries int, mood tone)
INSERT INTO job VALUES (1, 'mail', 0), (2, 'sms', 0), (3, 'fax', 0); INSERT INTO queue VALUES ('mail', 3, 'calm'), ('sms', 5, NULL)
UPDATE job SET tries = job.tries + 1 FROM queue WHERE name = job.queue AND id = 1 RETURNING *
UPDATE job j SET tries = q.tries FROM queue q WHERE name = queue AND id = 2 RETURNING q.*, j.*, q.tries - j.tries AS d, name n
UPDATE job SET tries = 9 FROM queue q WHERE name = queue AND id = 1 RETURNING mood < 'loud', upper(name) || id, q
UPDATE job SET tries = 9 FROM queue q WHERE name = queue RETURNING tries
UPDATE job SET tries = 9 FROM queue q WHERE name = queue RETURNING q.nothing
UPDATE job SET tries = old.tries + 1 FROM job old WHERE old.id = job.id AND job.id = 1 RETURNING old.tries, job.tries
UPDATE job SET tries = 0 FROM (VALUES (3)) v (id) LEFT JOIN queue ON false WHERE v.id = job.id RETURNING *, v.id
CREATE FUNCTION let_go() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM count(*) FROM queue; RETURN OLD; END'
DELETE FROM job USING queue q WHERE name = queue AND id = 1 RETURNING *
CREATE TRIGGER let_go BEFORE DELETE ON job FOR EACH ROW EXECUTE FUNCTION let_go()
WITH gone AS (DELETE FROM job USING queue q WHERE name = queue RETURNING id, q.tries) SELECT * FROM gone
CREATE TABLE tally (j jsonb); INSERT INTO tally VALUES ('{"n": "1"}'), ('{"n": "many"}')
CREATE INDEX ON tally USING gin ((ARRAY[(j->>'n')::int]))
BEGIN; CREATE INDEX ON tally USING gin ((ARRAY[(j->>'n')::int])); COMMIT
ROLLBACK
SELECT count(*) FROM pg_indexes WHERE tablename = 'tally'
