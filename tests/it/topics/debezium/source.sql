-- The statements behind recording.json.gz, which has the messages of Debezium 3.7.1 (embedded engine, pgoutput) and the
-- final rows of PostgreSQL 18 with pgvector, as text. Each run in that file lists its Debezium options.
CREATE TYPE mood AS ENUM ('calm', 'tense');
CREATE TABLE t (
  id INT PRIMARY KEY, bool BOOLEAN, i2 SMALLINT, i4 INT, i8 BIGINT, f4 REAL, f8 DOUBLE PRECISION,
  fixed NUMERIC(38, 2), num NUMERIC, txt TEXT, day DATE, t3 TIME(3), t6 TIME, ts3 TIMESTAMP(3), ts6 TIMESTAMP,
  tz TIMESTAMPTZ, js JSON, jb JSONB, bin BYTEA, uid UUID, ip INET, mood mood, vc VARCHAR(9), ch CHAR(2),
  emb VECTOR(2), vec VECTOR, tsv TSVECTOR, bool_a BOOLEAN[], i2_a SMALLINT[], i4_a INT[], i8_a BIGINT[],
  f4_a REAL[], f8_a DOUBLE PRECISION[], fixed_a NUMERIC(38, 2)[], num_a NUMERIC[], txt_a TEXT[], day_a DATE[],
  t3_a TIME(3)[], t6_a TIME[], ts3_a TIMESTAMP(3)[], ts6_a TIMESTAMP[], tz_a TIMESTAMPTZ[], js_a JSON[],
  jb_a JSONB[], bin_a BYTEA[], uid_a UUID[], ip_a INET[], mood_a mood[], vc_a VARCHAR(9)[], ch_a CHAR(2)[]);

-- The snapshot reads this row. Debezium cannot represent NULL in an array of enums.
INSERT INTO t VALUES (
  1, 'true', '32767', '2147483647', '9223372036854775807', '0.1', '1e300', '1.28', '1500', 'é "a"', '2026-01-31',
  '10:00:00.123', '23:59:59.999999', '2026-01-31 10:00:00.123', '2026-01-31 10:00:00.123456',
  '2026-01-31 10:00:00.123456+02', '{"b": 1,  "a": [2]}', '{"b": 1, "a": 2}', '\x00ff',
  'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '10.0.0.0/8', 'calm', 'a', 'ab', '[0.1,2]', '[1,2,3]', 'cat:1A dog:2',
  ARRAY['true', NULL, 'false']::BOOLEAN[], ARRAY['32767', NULL, '-32768']::SMALLINT[],
  ARRAY['2147483647', NULL, '-1']::INT[], ARRAY['9223372036854775807', NULL, '-9007199254740993']::BIGINT[],
  ARRAY['0.1', NULL, 'NaN']::REAL[], ARRAY['1e300', NULL, '-Infinity']::DOUBLE PRECISION[],
  ARRAY['1.28', NULL, '-999999999999999999999999999999999999.99']::NUMERIC(38, 2)[],
  ARRAY['1500', NULL, '-0.000001']::NUMERIC[], ARRAY['é "a"', NULL, '']::TEXT[],
  ARRAY['2026-01-31', NULL, '0001-01-01']::DATE[], ARRAY['10:00:00.123', NULL, '00:00:00']::TIME(3)[],
  ARRAY['23:59:59.999999', NULL, '00:00:00']::TIME[],
  ARRAY['2026-01-31 10:00:00.123', NULL, '1969-12-31 23:59:59.999']::TIMESTAMP(3)[],
  ARRAY['2026-01-31 10:00:00.123456', NULL, '1901-01-01']::TIMESTAMP[],
  ARRAY['2026-01-31 10:00:00.123456+02', NULL, '1969-01-01 00:00+00']::TIMESTAMPTZ[],
  ARRAY['{"b": 1,  "a": [2]}', NULL, '"text"']::JSON[], ARRAY['{"b": 1, "a": 2}', NULL, 'null']::JSONB[],
  ARRAY['\x00ff', NULL, '\x']::BYTEA[],
  ARRAY['a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', NULL, '00000000-0000-0000-0000-000000000000']::UUID[],
  ARRAY['10.0.0.0/8', NULL, '::1/64']::INET[], ARRAY['calm', 'tense']::mood[], ARRAY['a', NULL, '']::VARCHAR(9)[],
  ARRAY['ab', NULL, 'cd']::CHAR(2)[]);

-- Debezium starts here.
INSERT INTO t SELECT
  2, bool, i2, i4, i8, f4, f8, fixed, num, txt, day, t3, t6, ts3, ts6, tz, js, jb, bin, uid, ip, mood, vc, ch, emb,
  vec, tsv, bool_a, i2_a, i4_a, i8_a, f4_a, f8_a, fixed_a, num_a, txt_a, day_a, t3_a, t6_a, ts3_a, ts6_a, tz_a,
  js_a, jb_a, bin_a, uid_a, ip_a, mood_a, vc_a, ch_a FROM t;
INSERT INTO t VALUES (
  3, 'false', '-32768', '-1', '-9007199254740993', 'NaN', '-Infinity', '-999999999999999999999999999999999999.99',
  '-0.000001', '', '0001-01-01', '00:00:00', '00:00:00', '1969-12-31 23:59:59.999', '1901-01-01',
  '1969-01-01 00:00+00', '"text"', 'null', '\x', '00000000-0000-0000-0000-000000000000', '::1/64', 'tense', '',
  'cd', '[-1e-7,0]', '[0.3]', '', '{}', '{}', '{}', '{}', '{}', '{}', '{}', '{}', '{}', '{}', '{}', '{}', '{}',
  '{}', '{}', '{}', '{}', '{}', '{}', '{}', '{}', '{}', '{}');
INSERT INTO t (id) VALUES (4), (5);
UPDATE t SET i4 = 1 WHERE id = 4;
DELETE FROM t WHERE id = 5;

-- Large values for which Debezium sends a placeholder. Compression would keep them in the row.
SELECT format('ALTER TABLE t ALTER %I SET STORAGE EXTERNAL', attname)
FROM pg_attribute WHERE attrelid = 't'::regclass AND attlen = -1 \gexec
INSERT INTO t (
  id, txt, js, jb, bin, tsv, i4_a, i8_a, txt_a, js_a, jb_a, bin_a, uid_a, vc_a)
VALUES (
  6, repeat('x', 3000), to_json(repeat('x', 3000)), to_jsonb(repeat('x', 3000)), repeat('x', 3000)::BYTEA,
  (SELECT string_agg('w' || i, ' ')::TSVECTOR FROM generate_series(1, 300) i),
  array_fill('2147483647'::INT, '{520}'), array_fill('9223372036854775807'::BIGINT, '{520}'),
  array_fill('é "a"'::TEXT, '{520}'), array_fill('{"b": 1,  "a": [2]}'::JSON, '{520}'),
  array_fill('{"b": 1, "a": 2}'::JSONB, '{520}'), array_fill('\x00ff'::BYTEA, '{520}'),
  array_fill('a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'::UUID, '{520}'), array_fill('a'::VARCHAR(9), '{520}'));
UPDATE t SET i4 = 1 WHERE id = 6;

-- Large values for which it sends NULL, except in day_a and ch_a. The update must be rejected.
INSERT INTO t (
  id, vec, bool_a, i2_a, f4_a, f8_a, fixed_a, num_a, day_a, t3_a, t6_a, ts3_a, ts6_a, tz_a, ip_a, mood_a, ch_a)
VALUES (
  7, array_fill(1, '{600}')::VECTOR, array_fill('true'::BOOLEAN, '{2100}'),
  array_fill('32767'::SMALLINT, '{1100}'), array_fill('0.1'::REAL, '{520}'),
  array_fill('1e300'::DOUBLE PRECISION, '{520}'), array_fill('1.28'::NUMERIC(38, 2), '{520}'),
  array_fill('1500'::NUMERIC, '{520}'), array_fill('2026-01-31'::DATE, '{520}'),
  array_fill('10:00:00.123'::TIME(3), '{520}'), array_fill('23:59:59.999999'::TIME, '{520}'),
  array_fill('2026-01-31 10:00:00.123'::TIMESTAMP(3), '{520}'),
  array_fill('2026-01-31 10:00:00.123456'::TIMESTAMP, '{520}'),
  array_fill('2026-01-31 10:00:00.123456+02'::TIMESTAMPTZ, '{520}'), array_fill('10.0.0.0/8'::INET, '{520}'),
  array_fill('calm'::mood, '{520}'), array_fill('ab'::CHAR(2), '{520}'));
UPDATE t SET i4 = 1 WHERE id = 7;

-- A new key is sent as a deletion and an incomplete insertion, which must be rejected.
INSERT INTO t (id, txt) VALUES (8, repeat('x', 3000));
UPDATE t SET id = 9 WHERE id = 8;

-- Both updates are now complete.
ALTER TABLE t REPLICA IDENTITY FULL;
UPDATE t SET i4 = 2 WHERE id = 7;
UPDATE t SET id = 99 WHERE id = 9;
