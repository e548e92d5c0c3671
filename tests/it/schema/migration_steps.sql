CREATE TABLE step_log (n SERIAL PRIMARY KEY, note TEXT);
DO $$ DECLARE name TEXT; BEGIN FOREACH name IN ARRAY ARRAY['step_a', 'step_b'] LOOP
  EXECUTE format('DROP TABLE IF EXISTS %1$I; CREATE TABLE %1$I (id INT PRIMARY KEY); INSERT INTO %1$I VALUES (1);', name);
  END LOOP; END $$;
DO $$ DECLARE n BIGINT; k INT; BEGIN
  EXECUTE 'SELECT 7; INSERT INTO step_a VALUES ($1); SELECT count(*) + $1 FROM step_a' INTO STRICT n USING 10;
  EXECUTE 'DELETE FROM step_b WHERE false; UPDATE step_a SET id = id + 1 WHERE id > 0'; GET DIAGNOSTICS k = ROW_COUNT;
  EXECUTE ' -- nothing'; RAISE NOTICE 'raised % %', n, k; END $$;
DO $$ BEGIN EXECUTE 'INSERT INTO step_b VALUES (2); SELECT 1 / 0; INSERT INTO step_b VALUES (3)';
  EXCEPTION WHEN division_by_zero THEN EXECUTE 'INSERT INTO step_b VALUES (4); INSERT INTO step_b VALUES (5)'; END $$;
CREATE FUNCTION step_twice() RETURNS BIGINT LANGUAGE plpgsql AS $$ DECLARE n BIGINT; BEGIN
  EXECUTE 'INSERT INTO step_b VALUES (6); SELECT sum(id) FROM step_b' INTO n; RETURN n; END $$;
SELECT step_twice() + 1;
DO $$ BEGIN SET LOCAL lock_timeout = '3s'; SET LOCAL statement_timeout = '100s'; SET LOCAL client_min_messages = notice;
  SET LOCAL idle_in_transaction_session_timeout = '100s'; ALTER TABLE step_b ADD COLUMN a INT;
  RAISE NOTICE 'raised %', current_setting('lock_timeout'); END $$;
DO $$ BEGIN SET lock_timeout = 2000; PERFORM set_config('lock_timeout', '4s', true); RESET lock_timeout; END $$;
SHOW lock_timeout;
ALTER TABLE step_b ADD FOREIGN KEY (a) REFERENCES step_a;
CREATE TABLE step_c (id INT PRIMARY KEY, b INT REFERENCES step_b, c INT REFERENCES step_c);
CREATE FUNCTION step_note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  INSERT INTO step_log (note) VALUES (concat_ws(' ', TG_NAME, TG_WHEN, TG_OP, TG_LEVEL, TG_TABLE_NAME,
    (SELECT count(*) FROM step_a), (SELECT count(*) FROM step_b)));
  RETURN NULL; END $$;
CREATE TRIGGER one BEFORE TRUNCATE ON step_a EXECUTE FUNCTION step_note();
CREATE TRIGGER two BEFORE TRUNCATE ON step_a FOR EACH STATEMENT EXECUTE FUNCTION step_note();
CREATE TRIGGER three AFTER TRUNCATE ON step_a EXECUTE FUNCTION step_note();
CREATE TRIGGER one BEFORE TRUNCATE ON step_b EXECUTE FUNCTION step_note();
CREATE TRIGGER two AFTER INSERT OR TRUNCATE ON step_b EXECUTE FUNCTION step_note();
CREATE TRIGGER deleted AFTER DELETE ON step_b EXECUTE FUNCTION step_note();
CREATE TRIGGER one AFTER TRUNCATE ON step_c EXECUTE FUNCTION step_note();
CREATE TRIGGER never BEFORE TRUNCATE ON step_c WHEN (false) EXECUTE FUNCTION step_note();
CREATE TRIGGER wrong BEFORE TRUNCATE ON step_c FOR EACH ROW EXECUTE FUNCTION step_note();
CREATE TRIGGER wrong AFTER TRUNCATE ON step_c REFERENCING OLD TABLE AS o EXECUTE FUNCTION step_note();
SELECT tgtype, replace(pg_get_triggerdef(oid), 'public.', '') FROM pg_trigger
  WHERE tgrelid = 'step_b'::regclass AND NOT tgisinternal ORDER BY tgname;
TRUNCATE step_c;
TRUNCATE step_a CASCADE;
INSERT INTO step_a VALUES (1); INSERT INTO step_b VALUES (1, 1);
TRUNCATE step_a, step_b CASCADE;
INSERT INTO step_a VALUES (1); INSERT INTO step_b VALUES (1, 1);
TRUNCATE step_c, step_b, step_a;
CREATE FUNCTION step_clear() RETURNS INT LANGUAGE plpgsql AS $$ BEGIN TRUNCATE step_b, step_c; RETURN 1; END $$;
SELECT step_clear() + 1;
DO $$ BEGIN TRUNCATE step_b, step_c; END $$;
SELECT note FROM step_log ORDER BY n;
CREATE FUNCTION step_reject() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'permanent'; END $$;
CREATE TRIGGER keep BEFORE TRUNCATE ON step_log EXECUTE FUNCTION step_reject();
CREATE TRIGGER keep AFTER TRUNCATE ON step_c EXECUTE FUNCTION step_reject();
INSERT INTO step_a VALUES (1);
TRUNCATE step_log;
DO $$ BEGIN TRUNCATE step_log; END $$;
TRUNCATE step_a CASCADE;
CREATE TABLE step_d (id INT); CREATE TRIGGER keep BEFORE TRUNCATE ON step_d EXECUTE FUNCTION step_reject(); TRUNCATE step_b, step_d CASCADE;
SELECT count(*) FROM step_a;
ALTER TABLE step_log DISABLE TRIGGER keep;
TRUNCATE step_log;
CREATE TABLE step_prices (id INT PRIMARY KEY, price DECIMAL(65,30) DEFAULT 0.5, share NUMERIC(40,5), cents DECIMAL(10,2));
INSERT INTO step_prices VALUES (1, 10, 1.000005, 1), (2, -1234567.891, '2.5', 2), (3, DEFAULT, 1e-7::float8, 3);
UPDATE step_prices SET price = price / 3, share = share / 7 RETURNING price::text, share::text;
UPDATE step_prices SET price = price * 1.19 RETURNING price::text;
ALTER TABLE step_prices ALTER cents TYPE DECIMAL(65,30), ALTER price TYPE DECIMAL(50,20);
SELECT sum(price)::text, avg(share)::text, max(cents / 7)::text, min(round(price, 2)::numeric(50,20))::text FROM step_prices;
UPDATE step_prices SET price = 1e30;
