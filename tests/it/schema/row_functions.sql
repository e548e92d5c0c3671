-- schema/routines.test.ts runs these statements after routines.sql.
CREATE TABLE book (id int PRIMARY KEY, shelf int, title text)
INSERT INTO book VALUES (1, 1, 'a'), (2, 1, 'b'), (3, 2, 'c')
CREATE FUNCTION on_shelf(s int DEFAULT 1) RETURNS SETOF book LANGUAGE sql STABLE
  AS 'SELECT * FROM book WHERE shelf = s ORDER BY id DESC'
SELECT * FROM on_shelf()
SELECT * FROM on_shelf(s => 1) WITH ORDINALITY
SELECT n, b.title FROM generate_series(1, 3) n LEFT JOIN on_shelf(n) b ON true ORDER BY 1, 2
WITH book AS (SELECT 1) SELECT count(*) FROM on_shelf(2)
CREATE TABLE moved (id int, shelf int, title text); INSERT INTO moved SELECT * FROM on_shelf(1) b
CREATE FUNCTION ids(int) RETURNS SETOF bigint STRICT LANGUAGE sql AS 'SELECT id FROM book ORDER BY id LIMIT $1'
SELECT ids(2)
SELECT ids(NULL)
SELECT i, pg_typeof(i) FROM ids(2) i WHERE i > 1
SELECT n, ids FROM generate_series(1, 2) n, ids(n) ORDER BY 1, 2
SELECT title FROM book WHERE id NOT IN (SELECT ids(2))
SELECT * FROM ids()
CREATE FUNCTION sizes(k int = 1, label text = 'x' || 'y') RETURNS TABLE (shelf int, n int, tag text) LANGUAGE sql
  AS 'SELECT DISTINCT shelf, count(*) * k, label FROM book GROUP BY shelf'
SELECT * FROM sizes(label => 'z') ORDER BY n
SELECT b, tag FROM sizes(2) s(a, b) WHERE a = 1
SELECT pronargs, pronargdefaults, proretset, pg_get_function_result(oid) FROM pg_proc WHERE proname = 'sizes'
CREATE OR REPLACE FUNCTION sizes(k int = 1, label text = '') RETURNS TABLE (a int, b int) LANGUAGE sql AS 'SELECT 1, 2'
CREATE OR REPLACE FUNCTION ids(int) RETURNS bigint LANGUAGE sql AS 'SELECT 1'
CREATE OR REPLACE FUNCTION on_shelf(s int) RETURNS SETOF book LANGUAGE sql AS 'TABLE book'
CREATE FUNCTION gap(a int DEFAULT 1, b int) RETURNS int RETURN a
CREATE FUNCTION clash(shelf int) RETURNS TABLE (id int) LANGUAGE plpgsql
  AS 'BEGIN RETURN QUERY SELECT id FROM book; END'
SELECT * FROM clash(2)
CREATE OR REPLACE FUNCTION clash(shelf int) RETURNS TABLE (id int) LANGUAGE plpgsql AS '#variable_conflict use_column
  BEGIN RETURN QUERY SELECT id FROM book WHERE shelf = clash.shelf; RETURN; END;'
SELECT * FROM clash(2)
CREATE OR REPLACE FUNCTION clash(shelf int) RETURNS TABLE (id int) LANGUAGE plpgsql AS '#variable_conflict use_variable
  BEGIN RETURN QUERY SELECT id FROM book WHERE book.shelf = shelf; END'
SELECT * FROM clash(2)
CREATE OR REPLACE FUNCTION clash(shelf int) RETURNS TABLE (id int) LANGUAGE plpgsql
  AS 'BEGIN RETURN QUERY SELECT 1, 2; END'
SELECT * FROM clash(2)
CREATE FUNCTION endless() RETURNS SETOF int LANGUAGE plpgsql AS 'BEGIN RETURN QUERY SELECT * FROM endless(); END'
SELECT * FROM endless()
CREATE FUNCTION first_book(OUT k int, s int, OUT name text) LANGUAGE sql
  AS 'SELECT id, title FROM book WHERE shelf = $1 ORDER BY id'
SELECT * FROM first_book(1) a, first_book(9) b
CREATE FUNCTION doubled(a int DEFAULT 4, OUT b int) LANGUAGE plpgsql AS 'BEGIN b := a * 2; END'
CREATE FUNCTION bumped(step int, INOUT a int) STRICT LANGUAGE plpgsql AS 'BEGIN a := a + step; RETURN; END'
SELECT b, bumped(1, 2), bumped(NULL, 2) FROM doubled()
CREATE FUNCTION parity(n int) RETURNS int IMMUTABLE RETURN n % 2
SELECT parity(id) + 1, count(*) FROM book GROUP BY parity(id) ORDER BY 1
CREATE FUNCTION is_full(s int) RETURNS bool LANGUAGE plpgsql
  AS 'DECLARE n int; BEGIN SELECT count(*) INTO n FROM book WHERE shelf = s; RETURN n > 1; END'
SELECT id, is_full(shelf) FROM book ORDER BY id
CREATE FUNCTION lowest() RETURNS int LANGUAGE plpgsql
  AS 'DECLARE n int; BEGIN SELECT id, title INTO n FROM book ORDER BY id; RETURN n; END'; SELECT lowest()
CREATE FUNCTION pair(OUT a int, OUT b int) RETURNS int LANGUAGE sql AS 'SELECT 1, 2'
CREATE FUNCTION moods(m mood) RETURNS TABLE (v mood, n numeric) LANGUAGE sql AS $$ VALUES (m, 1.25), ('sad', 2.25) $$
SELECT * FROM moods('happy') ORDER BY v
CREATE VIEW first_shelf AS SELECT * FROM on_shelf(); CREATE VIEW two_ids AS SELECT ids(2)
ALTER TABLE book ADD pages int
SELECT * FROM first_shelf, two_ids ORDER BY id, ids
DROP FUNCTION on_shelf
DROP FUNCTION ids
DROP TABLE book
DROP TABLE book CASCADE
SELECT * FROM first_shelf
CREATE TABLE odd (id int PRIMARY KEY, n int DEFAULT parity(3) CHECK (parity(n) = 1))
INSERT INTO odd (id) VALUES (1) RETURNING n
UPDATE odd SET n = 2 WHERE id = 1
CREATE FUNCTION code() RETURNS text RETURN md5(random()::text); INSERT INTO odd VALUES (2, 3)
ALTER TABLE odd ADD c text DEFAULT code(), ADD d int DEFAULT doubled()
SELECT count(DISTINCT c), sum(d) FROM odd
ALTER TABLE odd ADD CHECK (parity(id) = 1)
BEGIN; CREATE FUNCTION small(k int) RETURNS bool RETURN k < 9; ALTER TABLE odd ADD CHECK (small(id));
  ALTER TABLE odd ADD e bool DEFAULT small(1); COMMIT
ALTER TABLE odd RENAME n TO parity; ALTER TABLE odd ALTER d TYPE bigint, ALTER d SET DEFAULT doubled(1)
INSERT INTO odd (id) VALUES (9)
CREATE OR REPLACE FUNCTION small(k int) RETURNS bool RETURN k < 99
INSERT INTO odd (id) VALUES (9) RETURNING parity, d, e
CREATE TABLE kid (up int DEFAULT parity(1) CHECK (small(up)) REFERENCES odd ON DELETE SET DEFAULT)
INSERT INTO kid VALUES (9); DELETE FROM odd WHERE id = 9; SELECT * FROM kid
ALTER TABLE IF EXISTS absent ADD x int DEFAULT parity(1) + 1
DROP FUNCTION small
DROP FUNCTION code
