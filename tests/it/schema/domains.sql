CREATE DOMAIN mail AS varchar(20) CHECK (VALUE ~ '^[^@]+@[^@]+$') CONSTRAINT a_lower CHECK (value = lower(VALUE))
CREATE DOMAIN score int DEFAULT 1 + 1 NOT NULL CHECK (VALUE > 0) CHECK (VALUE < 100)
CREATE DOMAIN tags AS text[] CHECK (cardinality(VALUE) < 3)
CREATE DOMAIN price AS numeric(6,2)
CREATE DOMAIN past AS timestamptz DEFAULT now() CHECK (VALUE <= now())
CREATE DOMAIN mail AS text
CREATE DOMAIN bad AS int CHECK (other > 0)
CREATE DOMAIN bad AS int CHECK (VALUE)
CREATE DOMAIN bad AS int DEFAULT 'x'
CREATE DOMAIN bad AS int NULL NOT NULL
CREATE DOMAIN bad AS int UNIQUE
CREATE DOMAIN bad AS int CONSTRAINT c CHECK (true) CONSTRAINT c CHECK (true)
SELECT 'a@b'::mail, 5::score + 1, '{a}'::tags, 1.005::price, NULL::mail, 'a@bcdefghijklmnopqrstuvwxyz'::mail
SELECT 'ab'::mail
SELECT NULL::score
SELECT sum(i::score) FROM generate_series(98, 100) i
SELECT i::score, count(*) FROM generate_series(1, 2) i GROUP BY i::score ORDER BY 1
SELECT (now() + interval '1 day')::past
CREATE TABLE player (id score PRIMARY KEY, "Contact" mail UNIQUE, level score, own score DEFAULT 7, t tags, p price,
  seen past, unseen past DEFAULT NULL)
INSERT INTO player DEFAULT VALUES RETURNING id, "Contact", level, own, seen = now(), unseen
INSERT INTO player (id, "Contact", p) VALUES (3, 'x@y', 1.239)
INSERT INTO player (id, "Contact") VALUES (4, 'X@y')
INSERT INTO player (id, "Contact") VALUES (4, 'a@bcdefghijklmnopqrstuvwxyz')
INSERT INTO player (id, level) VALUES (4, NULL)
INSERT INTO player (id, t) VALUES (4, '{a,b,c}')
INSERT INTO player (id, level) SELECT 4, 0
INSERT INTO player (id) VALUES (3) ON CONFLICT (id) DO UPDATE SET level = player.level - 2
UPDATE player SET level = level * 50
UPDATE player SET level = 9 WHERE id = 3::score
SELECT pg_typeof(id), pg_typeof(id + 1), pg_typeof(t), pg_typeof(1::score) FROM player WHERE id = 3
SELECT pg_typeof(coalesce(1::score, 2::score)), pg_typeof(coalesce(1::score, 2)), pg_typeof(greatest(1::score, 2::score))
SELECT pg_typeof(CASE WHEN id = 3 THEN level ELSE level END), pg_typeof(CASE WHEN id = 3 THEN level END) FROM player
SELECT pg_typeof(a.level) FROM player a JOIN player b USING (id) WHERE id = 3
ALTER TABLE player RENAME level TO value
UPDATE player SET value = 0
ALTER TABLE player RENAME value TO level
SELECT 8::score
ALTER DOMAIN score ADD CONSTRAINT small CHECK (VALUE < 8)
ALTER DOMAIN score ADD CONSTRAINT not_eight CHECK (VALUE <> 8)
SELECT 8::score
INSERT INTO player (id) VALUES (8)
ALTER DOMAIN score RENAME CONSTRAINT not_eight TO other
ALTER DOMAIN score VALIDATE CONSTRAINT other
ALTER DOMAIN score DROP CONSTRAINT not_eight
ALTER DOMAIN score DROP CONSTRAINT IF EXISTS not_eight
BEGIN; ALTER DOMAIN score DROP CONSTRAINT other; INSERT INTO player (id) VALUES (8); ROLLBACK
INSERT INTO player (id) VALUES (8)
ALTER DOMAIN mail SET NOT NULL
ALTER DOMAIN score SET DEFAULT 5
ALTER DOMAIN score DROP NOT NULL
INSERT INTO player (own) VALUES (NULL) RETURNING id, level, own
ALTER DOMAIN score SET NOT NULL
UPDATE player SET own = DEFAULT
ALTER DOMAIN score SET NOT NULL
ALTER TABLE player ADD rank score
ALTER DOMAIN score DROP DEFAULT
ALTER TABLE player ADD missing score
ALTER TABLE player ADD low score DEFAULT 0
ALTER TABLE player ADD n bigint DEFAULT 100
ALTER TABLE player ALTER n DROP DEFAULT, ALTER n TYPE score
ALTER TABLE player ALTER n DROP DEFAULT, ALTER n TYPE score USING n / 2
UPDATE player SET n = NULL
ALTER TABLE player ALTER n TYPE text USING n || '!'
UPDATE player SET n = NULL WHERE id = 2
SELECT id, "Contact", level, own, p, rank, n FROM player ORDER BY id
CREATE TEMP TABLE twin (LIKE player)
INSERT INTO twin (id, level, own, rank) VALUES (1, 1, 1, 0)
DROP TABLE twin
CREATE TABLE team (id int PRIMARY KEY); INSERT INTO team VALUES (1), (2)
CREATE TABLE seat (team score REFERENCES team ON DELETE SET NULL ON UPDATE CASCADE); INSERT INTO seat VALUES (1)
DELETE FROM team
UPDATE team SET id = id + 200
CREATE FUNCTION double_score(s score) RETURNS score LANGUAGE sql AS 'SELECT s * 2'
CREATE FUNCTION level_of(s score) RETURNS int LANGUAGE sql STABLE AS 'SELECT level FROM player WHERE id = s'
CREATE FUNCTION count_down(n int) RETURNS int LANGUAGE plpgsql AS $$ DECLARE s score := 3; BEGIN
  s := s - n; RETURN s; EXCEPTION WHEN check_violation THEN RETURN -1; END $$
SELECT double_score(3), level_of(3), count_down(1), count_down(3)
SELECT double_score(0)
SELECT count_down(3)
SELECT double_score(60)
SELECT level_of(NULL)
DO $$ DECLARE s score; BEGIN END $$
CREATE VIEW scored AS SELECT (id + 1)::score AS next FROM team
DROP FUNCTION double_score; DROP FUNCTION level_of; DROP FUNCTION count_down
ALTER DOMAIN score RENAME TO points
SELECT * FROM scored ORDER BY 1
SELECT attname, format_type(atttypid, atttypmod), attnotnull, atthasdef FROM pg_attribute
  WHERE attrelid = 'player'::regclass AND attnum > 0 AND NOT attisdropped ORDER BY attname
SELECT typname, typcategory, typlen, typnotnull, format_type(typbasetype, typtypmod), typdefault FROM pg_type
  WHERE typtype = 'd' AND typnamespace = 'public'::regnamespace ORDER BY 1
SELECT conname, contypid::regtype::text, conrelid, pg_get_constraintdef(oid) LIKE 'CHECK%' FROM pg_constraint
  WHERE contypid <> 0 AND connamespace = 'public'::regnamespace ORDER BY 1
SELECT column_name, data_type, domain_name, is_nullable, character_maximum_length FROM information_schema.columns
  WHERE table_name = 'player' ORDER BY 1
SELECT domain_name, data_type, numeric_scale FROM information_schema.domains
  WHERE domain_schema = 'public' AND domain_name <> 'tags' ORDER BY 1
SELECT constraint_name FROM information_schema.domain_constraints WHERE domain_name = 'mail' ORDER BY 1
CREATE TYPE shade AS ENUM ('dark')
DROP DOMAIN shade
ALTER DOMAIN shade SET NOT NULL
ALTER TYPE mail ADD VALUE 'x'
DROP DOMAIN mail
DROP DOMAIN mail, tags, price CASCADE
DROP DOMAIN IF EXISTS mail
DROP DOMAIN mail
SELECT count(*) FROM information_schema.columns WHERE table_name = 'player'
