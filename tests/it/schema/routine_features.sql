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
