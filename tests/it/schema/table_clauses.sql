CREATE TABLE nn (a int, b text, "C" int UNIQUE NULLS NOT DISTINCT, UNIQUE NULLS NOT DISTINCT (a, b) INCLUDE ("C"))
INSERT INTO nn VALUES (NULL, NULL, 1), (1, NULL, NULL)
INSERT INTO nn VALUES (NULL, NULL, 2)
INSERT INTO nn VALUES (2, 'x', NULL)
INSERT INTO nn VALUES (1, NULL, 7) ON CONFLICT (a, b) DO UPDATE SET "C" = excluded."C" RETURNING *
INSERT INTO nn VALUES (NULL, NULL, 8) ON CONFLICT DO NOTHING
UPDATE nn SET a = NULL WHERE a = 1
SELECT * FROM nn WHERE a IS NULL AND b IS NULL; SELECT a FROM nn WHERE a = 1 AND b IS NULL; SELECT a FROM nn ORDER BY a, b
DELETE FROM nn WHERE a IS NULL; INSERT INTO nn VALUES (NULL, NULL, NULL); SELECT a FROM nn WHERE "C" IS NULL
CREATE UNIQUE INDEX ON nn (b) NULLS NOT DISTINCT
CREATE UNIQUE INDEX ON nn (lower(b)) NULLS NOT DISTINCT WHERE a > 0
ALTER TABLE nn ADD d int UNIQUE NULLS NOT DISTINCT
ALTER TABLE nn ADD UNIQUE (a), ADD UNIQUE NULLS NOT DISTINCT (a)
INSERT INTO nn VALUES (NULL, 'y', 9) ON CONFLICT (a) DO NOTHING
ALTER TABLE nn ALTER a TYPE bigint; INSERT INTO nn VALUES (NULL, 'y', 9)
SELECT constraint_name, nulls_distinct FROM information_schema.table_constraints WHERE table_name = 'nn' ORDER BY 1
CREATE TABLE inc (PRIMARY KEY (a) INCLUDE (c, b), a int, b int, c json, d int, UNIQUE (d) INCLUDE (b))
CREATE TABLE bad (a int, PRIMARY KEY (a) INCLUDE (nope))
CREATE TABLE bad (a int, UNIQUE (a) INCLUDE (nope))
INSERT INTO inc VALUES (1, NULL, NULL, 1); INSERT INTO inc VALUES (1, 2, NULL, 2)
ALTER TABLE inc RENAME b TO "B"; ALTER TABLE inc ALTER a TYPE text
SELECT pg_get_indexdef(indexrelid), indkey::text, indnatts, indnkeyatts FROM pg_index WHERE indrelid = 'inc'::regclass ORDER BY 1
BEGIN; ALTER TABLE inc DROP c; INSERT INTO inc VALUES ('2', 1, 5), ('2', 1, 6); SELECT count(*) FROM inc; ROLLBACK
CREATE TABLE used (a int NOT NULL, b int); CREATE UNIQUE INDEX used_a ON used (a) INCLUDE (b)
ALTER TABLE used ADD PRIMARY KEY USING INDEX used_a; ALTER TABLE used_a RENAME TO used_key
ALTER TABLE used_key OWNER TO postgres; ALTER INDEX used_key OWNER TO postgres
ALTER INDEX nope RENAME TO other
CREATE TABLE authors (tenant int, id int, PRIMARY KEY (tenant, id)); INSERT INTO authors VALUES (1, 0), (1, 1), (1, 2)
CREATE TABLE essays (tenant int NOT NULL, author int, editor int DEFAULT 0,
  CONSTRAINT written FOREIGN KEY (tenant, author) REFERENCES authors ON DELETE SET NULL (author) ON UPDATE CASCADE,
  CONSTRAINT edited FOREIGN KEY (tenant, editor) REFERENCES authors ON DELETE SET DEFAULT (editor))
ALTER TABLE essays ADD FOREIGN KEY (tenant, author) REFERENCES authors ON DELETE SET NULL (editor)
ALTER TABLE essays ADD FOREIGN KEY (tenant, author) REFERENCES authors ON DELETE SET NULL (nope)
ALTER TABLE essays ADD FOREIGN KEY (tenant, author) REFERENCES authors ON UPDATE SET NULL (author)
CREATE FUNCTION complain() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'tenant changed'; END $$;
  CREATE TRIGGER fixed BEFORE UPDATE OF tenant ON essays FOR EACH ROW EXECUTE FUNCTION complain()
INSERT INTO essays VALUES (1, 1, 2), (1, 2, 1); DELETE FROM authors WHERE id = 1; SELECT * FROM essays ORDER BY 2
DELETE FROM authors WHERE id = 0
SELECT conname, confdelsetcols FROM pg_constraint WHERE conrelid = 'essays'::regclass ORDER BY 1
ALTER TABLE essays ALTER CONSTRAINT written DEFERRABLE INITIALLY DEFERRED
BEGIN; INSERT INTO essays VALUES (1, 5, 0); INSERT INTO authors VALUES (1, 5); COMMIT
BEGIN; ALTER TABLE essays ALTER CONSTRAINT written NOT DEFERRABLE; INSERT INTO essays VALUES (1, 6, 0)
ROLLBACK
ALTER TABLE authors ALTER CONSTRAINT authors_pkey DEFERRABLE
ALTER TABLE essays ALTER CONSTRAINT nope DEFERRABLE
ALTER TABLE essays ALTER CONSTRAINT edited NOT DEFERRABLE INITIALLY DEFERRED
CREATE TYPE mood AS ENUM ('up', 'down'); CREATE SEQUENCE tickets
CREATE TABLE model (id int GENERATED ALWAYS AS IDENTITY (START 10), t varchar(5) NOT NULL DEFAULT 'x', m mood DEFAULT 'up',
  g int GENERATED ALWAYS AS (id * 2) STORED, n bigint DEFAULT nextval('tickets') CONSTRAINT positive CHECK (n > 0),
  PRIMARY KEY (id) INCLUDE (t), UNIQUE (n)); CREATE INDEX named ON model (lower(t) DESC) WHERE n > 1;
  COMMENT ON COLUMN model.t IS 'a note'; INSERT INTO model DEFAULT VALUES
CREATE TABLE bare (first int, LIKE model, last int); INSERT INTO bare (id, t, g, n) VALUES (1, 'a', 1, -1) RETURNING *
INSERT INTO bare (id) VALUES (1)
INSERT INTO bare (id, t) VALUES (1, 'too long')
CREATE TABLE whole (LIKE model INCLUDING ALL); INSERT INTO whole DEFAULT VALUES RETURNING *
INSERT INTO whole (n) VALUES (0)
INSERT INTO whole (n) VALUES (2)
SELECT col_description('whole'::regclass, 2), col_description('bare'::regclass, 3)
CREATE TABLE most (LIKE model INCLUDING ALL EXCLUDING IDENTITY EXCLUDING INDEXES); INSERT INTO most DEFAULT VALUES
CREATE TABLE bad (id int, LIKE model)
CREATE TABLE bad (x int PRIMARY KEY, LIKE model INCLUDING INDEXES)
CREATE TABLE bad (LIKE tickets)
CREATE TABLE bad (LIKE nope)
CREATE VIEW outline AS SELECT t, n + 1 AS next FROM model; CREATE TABLE of_view (LIKE outline); INSERT INTO of_view VALUES (NULL, 1)
ALTER TABLE of_view ADD later int; CREATE TABLE again (LIKE of_view); INSERT INTO again VALUES ('a', 1, 2)
CREATE TABLE counted (id serial, n int GENERATED BY DEFAULT AS IDENTITY (SEQUENCE NAME chosen))
ALTER TABLE counted_id_seq RENAME TO "the counter"; ALTER TABLE "the counter" OWNER TO postgres
ALTER TABLE counted ADD k int PRIMARY KEY GENERATED ALWAYS AS IDENTITY (SEQUENCE NAME counted_k_seq)
ALTER SEQUENCE chosen RENAME TO tickets
SELECT nextval('"the counter"'), nextval('chosen'), pg_get_serial_sequence('counted', 'id')
CREATE FUNCTION twice(n int) RETURNS int IMMUTABLE LANGUAGE sql SET search_path = public AS 'SELECT coalesce(n * 2, 0)'
CREATE VIEW doubled AS SELECT twice(id) FROM model; SELECT twice(NULL)
ALTER FUNCTION twice(int) STABLE STRICT COST 5 PARALLEL SAFE RESET search_path RESTRICT; SELECT twice(NULL)
SELECT provolatile, proisstrict, prosecdef, proconfig FROM pg_proc WHERE proname = 'twice'
ALTER ROUTINE twice CALLED ON NULL INPUT SECURITY DEFINER SET search_path = public, pg_temp; SELECT twice(NULL)
SELECT provolatile, proisstrict, prosecdef, proconfig FROM pg_proc WHERE proname = 'twice'
ALTER FUNCTION twice STABLE VOLATILE
ALTER FUNCTION twice SET SCHEMA nope
CREATE SCHEMA inner_parts; ALTER FUNCTION twice SET SCHEMA inner_parts; SELECT *, inner_parts.twice(2) FROM doubled
SELECT twice(2)
ALTER FUNCTION complain SET SCHEMA inner_parts; UPDATE essays SET tenant = 1
CREATE PROCEDURE rest() LANGUAGE sql AS 'SELECT 1'; ALTER PROCEDURE rest SECURITY INVOKER
ALTER PROCEDURE rest STRICT
CREATE TABLE ".." (id serial PRIMARY KEY, "a b" text UNIQUE); INSERT INTO ".." ("a b") VALUES ('x') RETURNING "..".id
CREATE SEQUENCE "it's a.seq"; CREATE TABLE "ü/it's 1.0" (id int REFERENCES "..", n bigint DEFAULT nextval('"it''s a.seq"'))
INSERT INTO "ü/it's 1.0" VALUES (1) RETURNING n; SELECT nextval(pg_get_serial_sequence('".."', 'id')), '".."'::regclass
CREATE VIEW "a view?" AS SELECT "a b" FROM ".." JOIN "ü/it's 1.0" USING (id); ALTER TABLE ".." RENAME "a b" TO ab; SELECT * FROM "a view?"
DROP SEQUENCE "it's a.seq"
DROP TABLE "ü/it's 1.0"
CREATE TEMP TABLE tree (id serial PRIMARY KEY, parent int REFERENCES tree); INSERT INTO tree (parent) VALUES (NULL), (1)
INSERT INTO tree (parent) VALUES (9)
CREATE VIEW leaves AS SELECT id FROM tree WHERE parent IS NOT NULL; CREATE TEMP VIEW above AS SELECT a, b FROM nn;
  CREATE VIEW nested AS SELECT count(*) FROM above; SELECT * FROM leaves, nested
SELECT relname, relpersistence FROM pg_class WHERE relname IN ('leaves', 'above', 'nested') ORDER BY 1
CREATE VIEW public.bad AS SELECT * FROM tree
CREATE TEMP VIEW public.bad AS SELECT 1
CREATE TEMP TABLE nn (a int, b text); SELECT * FROM nested; SELECT count(*) FROM nn; DROP TABLE nn
DROP TABLE tree
DROP TABLE tree CASCADE; DROP VIEW above CASCADE
CREATE TEMP SEQUENCE own START 5; CREATE TABLE pg_temp.numbered (n int DEFAULT nextval('own'));
  INSERT INTO numbered DEFAULT VALUES RETURNING n; SELECT nextval('pg_temp.own'), currval('own'); DROP SEQUENCE own CASCADE
SET search_path = pg_temp, public; CREATE TABLE implied (a int); RESET search_path; SELECT * FROM pg_temp.implied
CREATE TEMP TABLE scratch (id serial PRIMARY KEY, n int UNIQUE) ON COMMIT DELETE ROWS
INSERT INTO scratch (n) VALUES (1) RETURNING id
SELECT count(*) FROM scratch
BEGIN; INSERT INTO scratch (n) VALUES (1), (2); SELECT * FROM scratch ORDER BY id; COMMIT; SELECT count(*) FROM scratch
INSERT INTO scratch (n) VALUES (1); SELECT count(*) FROM scratch
DO $$ BEGIN INSERT INTO scratch (n) VALUES (1); END $$
SELECT count(*) FROM scratch
CREATE TEMP TABLE filled ON COMMIT DELETE ROWS AS SELECT 1 AS n
SELECT count(*) FROM filled
BEGIN; CREATE TEMP TABLE brief (a int) ON COMMIT DROP; CREATE VIEW of_brief AS SELECT a FROM brief; COMMIT
CREATE TEMP VIEW of_brief AS SELECT 1
CREATE TABLE bad (a mood DEFAULT nextval('tickets'))
CREATE TABLE bad (a boolean DEFAULT (random() * 2)::int)
CREATE TABLE bad (a int) ON COMMIT DELETE ROWS
DISCARD TEMP
