-- schema/routines.test.ts compares these statements with PostgreSQL.
CREATE FUNCTION mf_version() RETURNS text RETURN left(version(), 13)
SELECT mf_version()
COMMENT ON FUNCTION mf_version() IS 'a'; COMMENT ON ROUTINE mf_version IS NULL
COMMENT ON FUNCTION mf_version(int) IS 'a'
COMMENT ON PROCEDURE mf_version() IS 'a'
CREATE TABLE mf_chat (id int PRIMARY KEY, tags _text DEFAULT '{a}'::_text, n "_numeric", t _timestamptz) TABLESPACE pg_default
CREATE TABLE mf_none (id int) TABLESPACE elsewhere
INSERT INTO mf_chat (id, n) VALUES (1, '{1.234}'); SELECT *, pg_typeof(t), '{1}'::pg_catalog._int4 FROM mf_chat
ALTER TABLE mf_chat RENAME TO mf_thread; CREATE TABLE mf_chat (id int PRIMARY KEY)
SELECT conname, conrelid::regclass FROM pg_constraint WHERE conname LIKE 'mf%' ORDER BY 1
ALTER TABLE mf_thread RENAME CONSTRAINT mf_chat_pkey TO mf_thread_pkey
WITH c AS (SELECT id FROM mf_thread) SELECT id AS into INTO TABLE public.mf_copy FROM c UNION SELECT 2
SELECT * INTO TEMP mf_scratch FROM mf_copy; SELECT * FROM pg_temp.mf_scratch ORDER BY 1; DROP TABLE mf_scratch
SELECT 1 AS id INTO mf_copy
DO $$ DECLARE s text; t text; c text; n text; BEGIN RAISE 'x' USING SCHEMA = 's', TABLE = 't', COLUMN = 'c', CONSTRAINT = 'n';
  EXCEPTION WHEN OTHERS THEN GET STACKED DIAGNOSTICS s = SCHEMA_NAME, t = TABLE_NAME, c = COLUMN_NAME, n = CONSTRAINT_NAME;
  RAISE '% % % %', s, t, c, n; END $$
CREATE TABLE mf_price (a numeric(8,2) DEFAULT 0.125, b numeric(8,3) DEFAULT -0.125, c int DEFAULT 1.5)
INSERT INTO mf_price DEFAULT VALUES
ALTER TABLE mf_price ADD d numeric(8,1) DEFAULT '0.25', ALTER b TYPE numeric(8,1)
ALTER TABLE mf_price ALTER a TYPE numeric(10,4), ALTER b TYPE numeric(10,4), ALTER c TYPE numeric, ALTER d TYPE numeric(9,2)
INSERT INTO mf_price DEFAULT VALUES
SELECT * FROM mf_price ORDER BY a
CREATE VIEW mf_view AS SELECT a, a * 1.5 AS b, 'a'::varchar(3) AS c FROM mf_price
CREATE OR REPLACE VIEW mf_view AS SELECT b AS a, a * 1.25 AS b, 'b'::varchar(3) AS c FROM mf_price
CREATE OR REPLACE VIEW mf_view AS SELECT a::numeric(10,2), a * 2 AS b, 'b'::varchar(3) AS c FROM mf_price
CREATE OR REPLACE VIEW mf_view AS SELECT a + 1 AS a, a * 2 AS b, 'b'::varchar(3) AS c FROM mf_price
CREATE OR REPLACE VIEW mf_view AS SELECT a, a * 2 AS b, 'b'::varchar(4) AS c FROM mf_price
CREATE DOMAIN mf_positive AS int NOT NULL CHECK (VALUE > 0); CREATE TABLE mf_count (n mf_positive)
INSERT INTO mf_count VALUES (1)
CREATE TABLE mf_counts AS SELECT n, n::int AS plain, 2::mf_positive AS two, 2::mf_positive + 1 AS three FROM mf_count
CREATE TABLE mf_joined AS SELECT a.* FROM mf_count a JOIN mf_thread t ON t.id = a.n WITH NO DATA
CREATE TABLE mf_union AS SELECT n, 1::mf_positive AS m FROM mf_count UNION ALL SELECT 0, 0
CREATE TABLE mf_casts AS SELECT id::mf_positive FROM mf_thread JOIN mf_count ON id = n
INSERT INTO mf_casts VALUES (0)
INSERT INTO mf_joined VALUES (0)
INSERT INTO mf_counts VALUES (1, 0, 1, 0)
INSERT INTO mf_counts VALUES (0, 1, 1, 1)
INSERT INTO mf_counts VALUES (1, 1, 0, 1)
PREPARE mf_add (int, mf_positive) AS SELECT $1 + $2
EXECUTE mf_add (0, '2')
EXECUTE mf_add (1, 0)
EXECUTE mf_add (1, NULL)
SELECT name FROM pg_available_extensions JOIN pg_available_extension_versions USING (name) WHERE name = 'plpgsql' AND installed
COMMENT ON FUNCTION mf_version IS 'it''s'; CREATE OR REPLACE FUNCTION mf_version() RETURNS text RETURN 'b'
SELECT obj_description(oid, 'pg_proc'), description FROM pg_proc JOIN pg_description ON objoid = oid WHERE proname = 'mf_version'
COMMENT ON FUNCTION mf_version IS ''; SELECT obj_description(oid, 'pg_proc') FROM pg_proc WHERE proname = 'mf_version'
CREATE DOMAIN mf_level AS int CHECK (VALUE > 0); CREATE TABLE mf_levels (d mf_level, i int); INSERT INTO mf_levels VALUES (1, 0)
CREATE VIEW mf_level_view AS SELECT d, d::int AS i FROM mf_levels
CREATE TABLE mf_as1 AS SELECT *, coalesce(d, d) a, coalesce(d, 0) b, CASE WHEN true THEN d ELSE 0 END c, +d e, nullif(d, 2) f, (SELECT d FROM mf_levels) g FROM mf_level_view
CREATE TABLE mf_as2 AS SELECT d, d e FROM mf_levels UNION SELECT d, i FROM mf_levels
CREATE TABLE mf_as3 AS WITH w AS MATERIALIZED (SELECT * FROM mf_levels LIMIT 1) SELECT d, d::int i, max(d) FROM w GROUP BY d
CREATE TABLE mf_as4 AS SELECT d, d::int i, greatest(d, d), lag(d) OVER () FROM mf_levels GROUP BY d
CREATE TABLE mf_as5 AS VALUES (1::mf_level, 1::mf_level), (2::mf_level, 0)
SELECT string_agg(table_name || '.' || column_name, ' ' ORDER BY table_name, column_name) FROM information_schema.columns WHERE domain_name = 'mf_level' AND table_name LIKE 'mf_as%'
CREATE TABLE mf_mixed (a int CONSTRAINT kkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkk CHECK (a > 0), b text, l bigint); CREATE INDEX ikkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkk ON mf_mixed (a)
SELECT conname, to_regclass('ikkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkk') FROM pg_constraint WHERE conname = 'kkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkk' AND conname IN ('a', 'kkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkk')
INSERT INTO mf_mixed VALUES ((SELECT 4), '007', 9007199254740993), (5, 5, 1::float8); SELECT * FROM mf_mixed ORDER BY a
