SET TIME ZONE 'Asia/Tokyo';
CREATE DOMAIN spring AS timestamptz DEFAULT '2026-03-01' CHECK (VALUE >= '2026-03-01');
CREATE TABLE arrivals (sent timestamptz CHECK (sent < '2026-05-01'), season spring,
  note text CHECK (note::timestamp::time = '12:00'), due timestamptz DEFAULT least(now(), '2020-01-01'),
  noon timestamp DEFAULT (TIMESTAMP '2026-07-01 12:00+02' + interval '1 day'),
  late boolean GENERATED ALWAYS AS (sent >= '2026-04-01') STORED);
CREATE UNIQUE INDEX one_late ON arrivals (late) WHERE sent >= '2026-04-01';
CREATE FUNCTION reject_arrival() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;
CREATE TRIGGER refuse BEFORE INSERT ON arrivals FOR EACH ROW WHEN (NEW.sent = '2026-02-02') EXECUTE FUNCTION reject_arrival();
CREATE VIEW on_time AS SELECT sent, '2026-04-01' AS label, TIMESTAMP '2026-07-01 12:00+02' AS noon,
  sent = ANY ('{2026-03-31 23:00}') AS listed, sent IN ('2026-03-31 23:00', '2026-01-01') AS among
  FROM arrivals WHERE sent < '2026-04-01';
CREATE VIEW arrival_keys AS SELECT json_object_keys('{"a": 1, "b": 2}') AS k, note::timestamp AS t FROM arrivals;
RESET TIME ZONE;
INSERT INTO arrivals (sent, note) VALUES ('2026-03-31 23:00+09', '2026-07-01 12:00+02'), ('2026-04-01 08:00+09', NULL);
INSERT INTO arrivals (sent) VALUES ('2026-04-01 07:00+09');
INSERT INTO arrivals (sent) VALUES ('2026-05-01 01:00+09');
INSERT INTO arrivals (sent) VALUES ('2026-02-02 00:00+09');
ALTER TABLE arrivals RENAME note TO remark;
TABLE arrivals ORDER BY 1;
TABLE on_time;
TABLE arrival_keys ORDER BY 1, 2;
SET TIME ZONE 'Asia/Tokyo'
CREATE FUNCTION zoned_default(t timestamptz DEFAULT '2024-01-01') RETURNS timestamptz LANGUAGE sql AS 'SELECT t'
CREATE FUNCTION zoned_body() RETURNS timestamptz RETURN '2024-01-01'::timestamptz
CREATE VIEW zoned_argument AS SELECT zoned_default(E'2024-01-02')
SET TIME ZONE 'UTC'
SELECT *, zoned_default(), zoned_body() FROM zoned_argument
CREATE FUNCTION width_of(int) RETURNS int RETURN 4; CREATE FUNCTION width_of(bigint) RETURNS int RETURN 8
CREATE VIEW width1 AS SELECT to_hex(-1); CREATE VIEW width2 AS SELECT 1 << 31 AS n; CREATE VIEW width3 AS SELECT width_of(1 + 1)
SELECT * FROM width1, width2, width3
CREATE FUNCTION bad_timeout() RETURNS int SET statement_timeout = 'banana' RETURN 1
