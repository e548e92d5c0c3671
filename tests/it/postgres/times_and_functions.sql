CREATE TABLE spans (id int PRIMARY KEY, a interval UNIQUE, b interval(2) DEFAULT '1.005 s', c interval day to second(1),
  d interval year, e interval minute to second, f interval hour[], g interval second(0) NOT NULL DEFAULT interval '90' minute)
INSERT INTO spans (id, a, c, d, e, f) VALUES (1, '1 mon', '1 2:03:04.56', '5', '1:02', '{01:30:00,NULL}')
INSERT INTO spans (id, a, b, d) VALUES (2, '-1 day 00:00:00.000001', interval '-0.125 s', interval '23 months 4 days')
INSERT INTO spans (id, a) VALUES (3, '30 days')
INSERT INTO spans (id, a) VALUES (3, '720 hours') ON CONFLICT (a) DO UPDATE SET a = excluded.a RETURNING id, a
INSERT INTO spans (id, a) VALUES (4, time '10:00')
INSERT INTO spans (id, a) VALUES (5, 5)
SELECT * FROM spans ORDER BY a
COPY (SELECT * FROM spans ORDER BY id) TO STDOUT
SELECT to_jsonb(spans) FROM spans ORDER BY id
SELECT sum(b), avg(b), avg(b)::interval(2), (b / 3)::interval(2) FROM spans GROUP BY b ORDER BY b
SELECT attname, atttypid, atttypmod, attlen, format_type(atttypid, atttypmod) FROM pg_attribute
  WHERE attrelid = 'spans'::regclass AND attnum > 0 ORDER BY attnum
SELECT column_name, data_type, datetime_precision, interval_type, interval_precision FROM information_schema.columns
  WHERE table_name = 'spans' ORDER BY ordinal_position
CREATE TABLE uses (span interval REFERENCES spans (a), note text)
INSERT INTO uses VALUES ('30 days', '90 minutes')
INSERT INTO uses VALUES ('31 days')
ALTER TABLE uses ALTER note TYPE interval hour
ALTER TABLE uses ALTER note TYPE interval hour USING note::interval
ALTER TABLE uses ADD extra interval(0) DEFAULT '1.5 s'
SELECT * FROM uses
ALTER TABLE uses ALTER note TYPE text
CREATE TABLE copied AS SELECT a, c, f, now() - now() AS zero FROM spans
SELECT * FROM copied ORDER BY a
SELECT * FROM uses
SELECT interval '1 2' day to hour, interval '1:02' minute to second, interval '12:34.5678', interval(0) '1.5 s'
SELECT '5'::interval hour, '5'::text::interval hour, interval '14' year to month, interval '1 2:03:04' hour to minute
SELECT interval 'P00021015T103020', interval 'P0002-10-15T10:30:20.5', interval 'P0002-10T1S', interval 'PT10:30'
SELECT interval '1 2' day
SELECT interval '3000000000 days'
CREATE FUNCTION whole(x interval) RETURNS interval LANGUAGE plpgsql AS $$ DECLARE h interval hour := x; BEGIN RETURN h; END $$
SELECT whole('1 day 02:03')
SET TIME ZONE 'America/New_York'
CREATE TABLE ends (d date, t timestamp(0), z timestamptz)
INSERT INTO ends VALUES ('infinity', 'Infinity', ' infinity '), ('-infinity', '-infinity', '-infinity')
SELECT *, to_jsonb(ends), ARRAY[z], d::timestamptz, z::date, z::timestamp, d = z, t <= z, isfinite(d) FROM ends ORDER BY d
SELECT d + 1, d - interval '1 day', d + time '10:00', z + interval '1 mon', z AT TIME ZONE 'UTC', t AT TIME ZONE 'CET',
  date_trunc('month', d), date_trunc('day', z, 'UTC'), date_bin('1 hour', t, '2024-01-01'), to_char(z, 'YYYY') IS NULL,
  date_part('epoch', d), date_part('hour', t), extract(month FROM z), (t, t) OVERLAPS (date '2024-01-01', date 'infinity')
  FROM ends ORDER BY d
SELECT count(*) FROM ends WHERE t < 'infinity'::timestamptz
SELECT d - d FROM ends
SELECT date_bin('1 hour', timestamp '2024-01-01', t) FROM ends
SELECT to_timestamp('infinity'::float8), to_timestamp('-infinity'::float8)
SELECT timestamp 'Mon Feb 10 17:32:01 PST 1997', timestamptz 'Mon Feb 10 17:32:01 PST 1997'
RESET TIME ZONE
CREATE TYPE mood AS ENUM ('sad', 'ok', 'glad')
SELECT enum_first(NULL::mood), enum_last('sad'::mood), enum_range(NULL::mood), enum_range('ok'::mood, NULL),
  enum_range(NULL, 'ok'::mood), enum_range('glad'::mood, 'sad'), enum_first(NULL::mood) < 'glad'
SELECT m FROM unnest(enum_range(NULL::mood)) m ORDER BY m
ALTER TYPE mood ADD VALUE 'bad' BEFORE 'sad'
SELECT m FROM unnest(enum_range(NULL::mood)) m ORDER BY m
SELECT enum_range(NULL)
SELECT enum_first(1)
SELECT jsonb_insert('{"a": [0, 1]}', '{a,1}', '"x"'), jsonb_insert('{"a": [0, 1]}', '{a,-1}', '[]', insert_after => true),
  jsonb_insert('{"a": [0]}', '{a,-9}', '1'), jsonb_insert('[]', '{0}', '1'), jsonb_insert('{"a": {}}', '{a,b}', '1')
SELECT jsonb_insert('{"a": 1}', '{a}', '2')
SELECT jsonb_set_lax('{"a": 1}', '{a}', NULL), jsonb_set_lax('{"a": 1}', '{a}', NULL, null_value_treatment => 'delete_key'),
  jsonb_set_lax('{"a": 1}', '{b}', NULL, true, 'return_target'), jsonb_set_lax('{"a": 1}', '{b}', '2')
SELECT jsonb_set_lax('{"a": 1}', '{a}', NULL, true, 'raise_exception')
SELECT jsonb_pretty('{"b": [1, {"c": null}, [], {}], "a": "x"}'), jsonb_pretty('1'), jsonb_pretty('[]')
SELECT jsonb_path_query('[1, "a"]', '$[*].abs()', silent => true), make_interval(1, days => 2)
SELECT jsonb_path_query('{"a": 1, "b": [2]}', '$.keyvalue()')
CREATE EXTENSION pgcrypto
SELECT crypt('päss', '$2a$04$abcdefghijklmnopqrstuu'), crypt(repeat('x', 600), '$2a$04$abcdefghijklmnopqrstuu'),
  crypt('pass', '$1$abcdefgh'), crypt('a long password', 'abcdefghijklmnopq'), public.crypt('pass', '_J9..j2zz')
CREATE TABLE logins (hash text DEFAULT crypt('secret', gen_salt('bf', 4)), token bytea DEFAULT gen_random_bytes(16))
INSERT INTO logins DEFAULT VALUES
INSERT INTO logins SELECT crypt('secret', gen_salt(a)) FROM unnest(ARRAY['bf', 'md5', 'xdes', 'des']) a
SELECT length(hash), crypt('secret', hash) = hash, crypt('other', hash) = hash, length(token) FROM logins ORDER BY 1
SELECT count(DISTINCT token), count(DISTINCT hash) FROM logins
SELECT gen_salt('bf', 3)
SELECT gen_salt('sha')
SELECT crypt('x', '')
SELECT pg_sleep(0), pg_sleep(-1), pg_sleep(NULL), pg_sleep(0.001), pg_sleep_for('1 ms')
INSERT INTO ends (d) SELECT '2024-01-01' FROM pg_sleep(0.001)
DO $$ BEGIN PERFORM pg_sleep(0.001); END $$
