-- schema/definitions.test.ts runs each line on KalamDB and PostgreSQL.
CREATE TABLE p (id int PRIMARY KEY, code text UNIQUE, n numeric(5,1) CONSTRAINT small CHECK (n < 3), at timestamp)
CREATE INDEX by_n ON p (n, at)
CREATE TABLE c (p int REFERENCES p ON UPDATE CASCADE ON DELETE CASCADE, k text, v int, PRIMARY KEY (p, k))
INSERT INTO p VALUES (1, '1', 1.2), (2, '01', 2.6); INSERT INTO c VALUES (1, 'a', 1), (1, 'bb', 2), (2, 'a', 3)
-- archive
INSERT INTO p VALUES (3, '3', 1.4, '2026-01-01')
ALTER TABLE p ALTER id TYPE bigint
ALTER TABLE c ALTER p TYPE bigint USING p::bigint
INSERT INTO p VALUES (1)
INSERT INTO c VALUES (9, 'a')
UPDATE p SET id = 5000000000 WHERE id = 2; SELECT * FROM c WHERE p = 5000000000 AND k = 'a'
ALTER TABLE p ALTER id TYPE int
ALTER TABLE p ALTER code TYPE int USING code::int
ALTER TABLE p ALTER n TYPE int
ALTER TABLE p ALTER n TYPE int USING floor(n), ALTER at TYPE timestamptz
SELECT id, at FROM p WHERE n = 1 ORDER BY id
INSERT INTO p VALUES (4, '4', 3)
BEGIN; ALTER TABLE c ALTER k TYPE int USING length(k); SELECT v FROM c WHERE p = 1 AND k = 2; ROLLBACK
SELECT v FROM c WHERE p = 1 AND k = 'bb'
ALTER TABLE c ALTER k TYPE int USING 1
ALTER TABLE c ALTER k TYPE uuid USING md5(k)::uuid
SELECT v FROM c WHERE p = 1 AND k = md5('bb')::uuid
ALTER TABLE c ALTER k TYPE text
ALTER TABLE p DROP id
ALTER TABLE c DROP k; INSERT INTO c VALUES (1, 4)
CREATE UNIQUE INDEX by_v ON c (v); CREATE UNIQUE INDEX by_pv ON c (p, v)
ALTER TABLE c ADD PRIMARY KEY USING INDEX by_v, ADD CONSTRAINT "c:unique" UNIQUE USING INDEX by_pv
ALTER TABLE p ADD UNIQUE USING INDEX by_n
ALTER TABLE p ADD UNIQUE USING INDEX missing
ALTER TABLE p ADD UNIQUE USING INDEX p_code_key
INSERT INTO c VALUES (3, 4)
INSERT INTO c VALUES (1, 4) ON CONFLICT ON CONSTRAINT "c:unique" DO NOTHING
-- Actions
ALTER TABLE c ADD u int UNIQUE NOT DEFERRABLE CONSTRAINT "u > 0" CHECK (u > 0) REFERENCES p ON DELETE SET NULL
ALTER TABLE c ADD IF NOT EXISTS u int UNIQUE, ADD COLUMN IF NOT EXISTS w int REFERENCES p DEFERRABLE DEFAULT 3
ALTER TABLE c DROP w, ADD IF NOT EXISTS w int UNIQUE, REPLICA IDENTITY FULL
ALTER TABLE c ADD x int, ADD y int UNIQUE nonsense
CREATE TABLE e (a int); INSERT INTO e VALUES (7); ALTER TABLE e ADD id serial PRIMARY KEY; SELECT * FROM e
-- Order of actions
CREATE TABLE ph (a numeric(10,2), b numeric(10,2), c int, d text DEFAULT 'x'); INSERT INTO ph VALUES (20, 0.25, 3, '4')
ALTER TABLE ph ALTER a TYPE bigint USING a * 100, ALTER b TYPE bigint USING a * b * 100; SELECT * FROM ph
ALTER TABLE ph ALTER a TYPE text, ALTER b TYPE int USING "a" + 1, ALTER c TYPE int USING ph.b + c; SELECT * FROM ph
ALTER TABLE ph ALTER d SET DEFAULT 7, ALTER d TYPE int USING d::int, ALTER d DROP DEFAULT
ALTER TABLE ph ADD c text DEFAULT 'new', DROP c, ALTER b TYPE int USING c * 2; SELECT * FROM ph
ALTER TABLE ph ALTER b SET NOT NULL, ALTER b DROP NOT NULL
INSERT INTO ph (b) VALUES (NULL)
ALTER TABLE ph ADD CONSTRAINT k CHECK (e > 0), ALTER e SET DEFAULT 2, ADD f int REFERENCES ph(e), ADD e int DEFAULT 1 UNIQUE
INSERT INTO ph (b) VALUES (1); SELECT * FROM ph ORDER BY e
ALTER TABLE ph ADD IF NOT EXISTS c text UNIQUE, ADD IF NOT EXISTS g int UNIQUE, DROP IF EXISTS g; SELECT g FROM ph
ALTER TABLE ph ADD h int, DROP h
ALTER TABLE ph ADD h int DEFAULT 1, ALTER h DROP DEFAULT
ALTER TABLE ph ADD h int, ALTER b TYPE int USING h
ALTER TABLE ph ALTER b TYPE text USING b || 'x', DROP b
ALTER TABLE ph ALTER b TYPE bigint, ALTER b TYPE text
ALTER TABLE ph RENAME b TO h, ADD b int
-- Names
ALTER TABLE e ADD CONSTRAINT a_name_that_is_much_longer_than_the_sixty_three_bytes_of_an_identifier UNIQUE (a)
ALTER TABLE e ADD _id text COLLATE "C", ADD _n text DEFAULT 'n' COLLATE pg_catalog."default"
UPDATE e SET _id = 'x'; ALTER TABLE e RENAME _n TO _version; CREATE INDEX "1 e.id" ON e (_id); SELECT * FROM e
SELECT conname, contype FROM pg_constraint WHERE connamespace = 'defs'::regnamespace ORDER BY conname::text COLLATE "C"
SELECT indexname FROM pg_indexes WHERE schemaname = 'defs' ORDER BY indexname::text COLLATE "C"
ALTER TABLE e DROP CONSTRAINT a_name_that_is_much_longer_than_the_sixty_three_bytes_of_an_idea
-- Identities
CREATE TABLE ids (a int GENERATED ALWAYS AS IDENTITY, b serial)
ALTER TABLE ids ALTER a SET DEFAULT 5
ALTER TABLE ids ALTER a DROP DEFAULT
ALTER TABLE ids ALTER a DROP NOT NULL
BEGIN; ALTER TABLE ids ALTER a DROP IDENTITY, ALTER a DROP NOT NULL, ALTER b DROP NOT NULL; ROLLBACK
ALTER TABLE ids ALTER a SET DEFAULT 5, ALTER a DROP IDENTITY, ALTER b SET DEFAULT 6
INSERT INTO ids DEFAULT VALUES RETURNING a, b
-- Triggers
CREATE FUNCTION shift() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.v := NEW.v + 100; RETURN NEW; END'
CREATE TRIGGER shift BEFORE INSERT OR UPDATE ON c FOR EACH ROW EXECUTE FUNCTION shift()
UPDATE c SET u = 1 WHERE v = 1 RETURNING v
ALTER TABLE c DISABLE TRIGGER ALL; INSERT INTO c VALUES (8, 8); ALTER TABLE c ENABLE TRIGGER ALL
INSERT INTO c VALUES (9, 9)
INSERT INTO c VALUES (3, 9); ALTER TABLE p DISABLE TRIGGER ALL; DELETE FROM p WHERE id = 3
ALTER TABLE c DISABLE TRIGGER shift; INSERT INTO c VALUES (1, 10); SELECT p, v FROM c ORDER BY v
SELECT tgenabled FROM pg_trigger WHERE tgname = 'shift'
ALTER TABLE c ENABLE TRIGGER missing
-- Clauses without effect
CREATE TABLE o (id uuid DEFAULT uuid_in(md5(random()::text)::cstring), t timestamptz DEFAULT CURRENT_TIMESTAMP(3))
INSERT INTO o DEFAULT VALUES RETURNING length(id::text), t = date_trunc('milliseconds', t)
SELECT localtimestamp(0) = date_trunc('second', localtimestamp + interval '0.5 s'), current_user = session_user
SELECT current_timestamp(0) = date_trunc('second', now() + interval '0.5 s') FROM e GROUP BY ROLLUP (a)
CREATE TABLE q (a int) WITH (OIDS=FALSE, autovacuum_enabled = false)
ALTER TABLE q SET (autovacuum_vacuum_scale_factor = 0.02, toast.autovacuum_enabled = off), RESET (fillfactor)
ALTER TABLE q ADD b int COLLATE "C"
SET enable_seqscan = off; SET random_page_cost = 1.1; SHOW enable_seqscan
DROP DOMAIN IF EXISTS d CASCADE; DROP PROCEDURE IF EXISTS f(int); DROP RULE IF EXISTS r ON q
DROP DOMAIN IF EXISTS d d
CREATE PUBLICATION pub; ALTER PUBLICATION pub ADD TABLE q; DROP PUBLICATION pub
CREATE TYPE mood AS ENUM ('a'); COMMENT ON TYPE mood IS 'x'; COMMENT ON SCHEMA defs IS NULL
COMMENT ON INDEX p_pkey IS 'x'; COMMENT ON INDEX by_n IS 'x'; COMMENT ON CONSTRAINT small ON p IS 'x'
COMMENT ON INDEX missing IS 'x'
COMMENT ON CONSTRAINT missing ON p IS 'x'
GRANT USAGE ON TYPE mood TO PUBLIC; GRANT CONNECT ON DATABASE postgres TO PUBLIC
SELECT typinput = 'array_in(cstring,oid,integer)'::regprocedure FROM pg_type WHERE typname = '_int4'
SET intervalstyle = iso_8601
SELECT interval '1 day 2 hours', interval '0', interval '-14 months -61.25 seconds', interval '10 seconds'
REINDEX INDEX "defs"."by_n"; REINDEX TABLE p
REINDEX INDEX p_pkey; REINDEX TABLE ph; SELECT id FROM p WHERE n = 1; INSERT INTO ph (b, e, f) VALUES (1, 3, 1)
INSERT INTO ph (b, e) VALUES (1, 1)
INSERT INTO p VALUES (1)
SELECT tgname FROM pg_trigger WHERE tgfoid = '"defs".shift()'::regprocedure
