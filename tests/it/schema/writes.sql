CREATE SCHEMA writes; SET search_path = writes
CREATE TABLE stock (id int PRIMARY KEY, n int NOT NULL DEFAULT 7 CHECK (n >= 0), note text); CREATE TABLE delivery (id int, n int)
INSERT INTO stock VALUES (1, 10, 'a'), (2, 20, 'b'), (3, 30, 'c'); INSERT INTO delivery VALUES (1, 1), (2, -20), (4, 4), (5, NULL)
INSERT INTO stock VALUES (8, 1), (9, 2) RETURNING id, (SELECT count(*) FROM stock), (SELECT sum(n) FROM delivery d WHERE d.id < stock.n)
UPDATE stock s SET n = n + 1 WHERE id < 3 RETURNING n, (SELECT o.n FROM stock o WHERE o.id = s.id), (SELECT sum(n) FROM stock), s
DELETE FROM stock WHERE id > 7 RETURNING id IN (SELECT id * 2 FROM delivery), EXISTS (SELECT FROM stock o WHERE o.id = stock.id), (stock).*
BEGIN; UPDATE stock SET n = 50 WHERE id = 3; UPDATE stock SET n = n + 1 WHERE id = 3 RETURNING (SELECT max(n) FROM stock); ROLLBACK
UPDATE stock s SET note = 'x' FROM delivery d WHERE d.id = s.id AND s.id = 1 RETURNING ARRAY(SELECT e.id FROM delivery e WHERE e.n > d.n), d, *
UPDATE stock s SET note = 'y' FROM delivery a JOIN delivery b USING (id), generate_series(1, 1) g WHERE a.id = s.id AND a.n = 1 RETURNING *, g
WITH w AS (SELECT 5 AS k) UPDATE stock SET n = n WHERE id = 1 RETURNING (SELECT k + id FROM w)
WITH gone AS (DELETE FROM delivery WHERE id = 99 RETURNING id) INSERT INTO stock VALUES (9, 9) RETURNING (SELECT count(*) FROM gone)
UPDATE stock SET n = 1 WHERE id = 9 RETURNING (SELECT id FROM delivery)
UPDATE stock SET n = 1 WHERE id = 9 RETURNING (SELECT max(stock.n))
UPDATE stock SET n = 1 WHERE id = 9 RETURNING row_number() OVER ()
UPDATE stock SET n = 1 WHERE id = 9 RETURNING generate_series(1, 2)
UPDATE stock SET n = max(d.n) FROM delivery d
DELETE FROM stock WHERE id = 9 RETURNING 'stock'::regclass, pg_typeof(n)
INSERT INTO stock VALUES (1, 0), (2, 0), (6, 6) ON CONFLICT (id) DO UPDATE SET n = (SELECT sum(n) FROM stock o WHERE o.id >= excluded.id)
  WHERE EXISTS (SELECT FROM delivery d WHERE d.id = stock.id AND d.n > 0) RETURNING *
INSERT INTO stock AS s VALUES (6, 6) ON CONFLICT (id) DO UPDATE SET n = 0 WHERE (s.*) IS DISTINCT FROM (excluded.*) RETURNING *
INSERT INTO stock AS s VALUES (6, 1) ON CONFLICT (id) DO UPDATE SET (n, note) = (SELECT excluded.n + s.n, excluded::text) RETURNING *
INSERT INTO stock VALUES (6, 1) ON CONFLICT (id) DO UPDATE SET n = (SELECT n)
INSERT INTO stock VALUES (6, 1), (7, 1) ON CONFLICT (id) DO UPDATE SET n = 1
  RETURNING id, xmax = 0, stock.xmax <> 0, xmax::text = '0', CASE WHEN xmax::text::bigint > 0 THEN 'updated' END, '0' = xmax
INSERT INTO stock VALUES (6, 1), (8, 1) ON CONFLICT (id) DO UPDATE SET n = 1 RETURNING (xmax = 0) AS inserted, (SELECT count(*) FROM stock)
UPDATE stock SET (n, note) = (SELECT id, n::text FROM delivery d WHERE d.id > stock.id ORDER BY 1 LIMIT 1) WHERE id = 1 RETURNING *
UPDATE stock SET (note, n) = (SELECT * FROM (VALUES ('v', 3)) v UNION SELECT 'v', 3) WHERE id = 8 RETURNING *
UPDATE stock SET (note, n) = (SELECT 'v', 1, 2)
UPDATE stock SET (id, n) = (SELECT * FROM delivery)
CREATE TABLE doc (id int PRIMARY KEY, j jsonb, a int[]); INSERT INTO doc VALUES (1, '{"k": [1], "s": 1}', '{1}'), (2, NULL, NULL)
UPDATE doc SET j['b'] = '"x"', j['k'][3] = '4', a[1] = 5, j['c'][1]['d'] = NULL, a[2] = 6 RETURNING *
UPDATE doc SET j['k'][-1] = to_jsonb(id), (j[id::text], a[3]) = ('true', 7) RETURNING *
UPDATE doc SET j['k'][-9] = '1'
UPDATE doc SET j['k']['x'] = '1'
UPDATE doc SET j['s']['x'] = '1'
UPDATE doc SET j[NULL] = '1'
UPDATE doc SET j['a'] = 'not json'
UPDATE doc SET j = '{}', j['a'] = '1'
INSERT INTO doc VALUES (3), (1) ON CONFLICT (id) DO UPDATE SET j['k'] = (SELECT to_jsonb(count(*)) FROM doc) RETURNING j
UPDATE doc d SET j[2] = o.j['k'] FROM doc o WHERE d.id = 3 AND o.id = 1 RETURNING d.j
TRUNCATE stock; INSERT INTO stock VALUES (1, 10, 'a'), (2, 20, 'b'), (3, 30, 'c')
MERGE INTO stock s USING delivery d ON s.id = d.id WHEN MATCHED AND s.n + d.n = 0 THEN DELETE
  WHEN MATCHED THEN UPDATE SET n = s.n + d.n, note = DEFAULT WHEN NOT MATCHED AND n IS NULL THEN INSERT (id) VALUES (id)
  WHEN NOT MATCHED THEN INSERT VALUES (id, n, (SELECT count(*) FROM stock))
SELECT * FROM stock ORDER BY id
MERGE INTO stock s USING (VALUES (1), (1)) v (id) ON s.id = v.id WHEN MATCHED THEN UPDATE SET n = n
MERGE INTO stock s USING (VALUES (1), (1)) v (id) ON s.id = v.id WHEN MATCHED THEN DELETE
MERGE INTO stock s USING (VALUES (1, 0), (1, 1), (1, 0)) v (id, k) ON s.id = v.id WHEN MATCHED AND k = 0 THEN DO NOTHING
  WHEN MATCHED THEN UPDATE SET n = n / k
MERGE INTO stock s USING (VALUES (9), (9)) v (id) ON s.id = v.id WHEN NOT MATCHED THEN INSERT VALUES (v.id)
MERGE INTO stock s USING delivery d ON s.id = d.id WHEN NOT MATCHED THEN INSERT VALUES (d.id, d.n)
MERGE INTO stock s USING delivery d ON s.id = d.id WHEN NOT MATCHED THEN INSERT DEFAULT VALUES
MERGE INTO stock s USING delivery d ON s.id = d.id WHEN NOT MATCHED THEN INSERT VALUES (s.id)
MERGE INTO stock s USING delivery d ON s.id = d.id WHEN NOT MATCHED AND note = '' THEN DO NOTHING
MERGE INTO stock s USING delivery d ON s.id = d.id WHEN MATCHED AND n > 0 THEN DELETE
MERGE INTO stock s USING delivery d ON s.id = d.id WHEN MATCHED THEN DELETE WHEN MATCHED THEN DO NOTHING
MERGE INTO stock s USING delivery d ON s.id = d.id WHEN MATCHED THEN UPDATE SET n = now()
MERGE INTO stock s USING delivery d ON s.id = d.id WHEN MATCHED AND max(d.n) > 0 THEN DELETE
MERGE INTO stock s USING delivery d ON s.id = d.id WHEN MATCHED THEN DELETE RETURNING *
MERGE INTO stock USING stock ON true WHEN MATCHED THEN DELETE
MERGE INTO stock s USING (SELECT s.id) d ON true WHEN MATCHED THEN DELETE
WITH m AS (MERGE INTO stock s USING delivery d ON false WHEN MATCHED THEN DELETE) SELECT 1
WITH RECURSIVE r AS (SELECT 1) MERGE INTO stock USING r ON false WHEN MATCHED THEN DELETE
BEGIN READ ONLY; MERGE INTO stock s USING delivery d ON false WHEN MATCHED THEN DELETE
ROLLBACK
WITH stock AS (SELECT 3 AS id) MERGE INTO stock s USING stock w ON s.id = w.id WHEN MATCHED THEN UPDATE SET (id, note) = (SELECT 13, s::text)
WITH gone AS (DELETE FROM delivery WHERE id = 2 RETURNING *) MERGE INTO stock s USING gone g ON s.id = g.id
  WHEN NOT MATCHED THEN INSERT VALUES (g.id, -g.n, g::text)
PREPARE restock (int, int) AS MERGE INTO stock s USING (SELECT $1 AS id) v ON s.id = v.id WHEN MATCHED THEN UPDATE SET n = n + $2
  WHEN NOT MATCHED THEN INSERT VALUES ($1, $2, 'new')
EXECUTE restock (20, 1); EXECUTE restock (20, 2); SELECT * FROM stock ORDER BY id
CREATE TABLE event (id serial PRIMARY KEY, what text); CREATE TABLE part (stock int REFERENCES stock ON DELETE CASCADE)
CREATE FUNCTION log_stock() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  INSERT INTO event (what) VALUES (concat_ws(' ', TG_WHEN, TG_LEVEL, TG_OP, OLD.id, NEW.id));
  IF TG_OP = 'DELETE' THEN RETURN OLD; ELSIF NEW.id = 5 THEN RETURN NULL; END IF; RETURN NEW; END $$
CREATE TRIGGER a BEFORE INSERT OR UPDATE OF n OR DELETE ON stock FOR EACH ROW EXECUTE FUNCTION log_stock();
  CREATE TRIGGER b AFTER INSERT OR UPDATE OR DELETE ON stock FOR EACH ROW EXECUTE FUNCTION log_stock();
  CREATE TRIGGER c AFTER INSERT OR UPDATE OR DELETE ON stock EXECUTE FUNCTION log_stock(); INSERT INTO part VALUES (1), (2)
MERGE INTO stock s USING (VALUES (1), (2), (5), (5), (30)) v (id) ON s.id = v.id WHEN MATCHED AND s.id = 1 THEN DELETE
  WHEN MATCHED AND s.id = 2 THEN UPDATE SET note = 'kept' WHEN MATCHED THEN UPDATE SET n = 0 WHEN NOT MATCHED THEN INSERT VALUES (v.id)
SELECT what FROM event ORDER BY what; SELECT what FROM event WHERE what LIKE '%STATEMENT%' ORDER BY id; SELECT * FROM part
MERGE INTO part USING (SELECT 99 AS id) v ON false WHEN NOT MATCHED THEN INSERT VALUES (id)
MERGE INTO event USING delivery d ON false WHEN NOT MATCHED AND d.id = 1 THEN INSERT VALUES (nextval('event_id_seq') + 100, 'next')
CREATE FUNCTION take(wanted int) RETURNS text LANGUAGE plpgsql AS $$ DECLARE n_rows int; BEGIN
  MERGE INTO part p USING stock s ON p.stock = s.id WHEN NOT MATCHED AND s.id = wanted THEN INSERT VALUES (s.id);
  GET DIAGNOSTICS n_rows = ROW_COUNT; RETURN FOUND::text || n_rows; END $$
SELECT take(4); SELECT take(4)
CREATE FUNCTION drop_part(int) RETURNS void LANGUAGE sql AS
  'MERGE INTO part USING (SELECT $1 AS id) v ON stock = id WHEN MATCHED THEN DELETE'
SELECT drop_part(4); SELECT * FROM part
DO $$ DECLARE k int; BEGIN INSERT INTO part VALUES (4), (4); DELETE FROM part WHERE stock = 2 RETURNING (SELECT count(*) FROM part) INTO k;
  RAISE NOTICE 'raised %', k; END $$
RESET search_path; DROP SCHEMA writes CASCADE
