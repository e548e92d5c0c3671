-- The database that pgdump.ts dumps. Its names are chosen so that alphabetical order is not dependency order.
CREATE TYPE "Mood" AS ENUM ('sad', 'it''s fine');
CREATE TABLE all_types (id BIGINT PRIMARY KEY, small SMALLINT DEFAULT -1, price DECIMAL(38, 10), amount NUMERIC,
  ratio DOUBLE, part REAL, ok BOOLEAN DEFAULT TRUE, "Body" VARCHAR(50) CHECK (body <> 'x'), code CHAR(3),
  day DATE DEFAULT CURRENT_DATE, at TIMESTAMP(3), seen DATETIME DEFAULT NOW(), clock TIME, meta JSON, tree JSONB,
  raw BYTES DEFAULT '\x01', key UUID, ip INET, mood "Mood" DEFAULT 'sad' CHECK (mood <= 'it''s fine'::"Mood"),
  moods "Mood"[] DEFAULT '{sad}', texts TEXT[], words TSVECTOR, gone INT, file FILE, secret ENCRYPTED, doc DOCUMENT);
INSERT INTO all_types VALUES (5, -32768, -1234567890123456789012345678.0123456789, 1.50, -1e-300, 0.1, FALSE,
  E'it''s\n\\.\n\t"two" \\N :x é', 'abc', '0001-01-01', '2026-01-31 23:59:59.999', '2026-01-31T23:59:59+02:00',
  '00:00:00.000001', '{"a":  1.10}', '{"b": [1], "a": null}', '\x00ff0a', '5f0c2f4e-8d1b-4a53-9d0e-0c6f5c1a2b3c',
  '2001:db8::5/64', 'it''s fine', '{sad,NULL}', ARRAY['a"b', NULL, ''], to_tsvector('english', 'two cats'),
  1, NULL, NULL, NULL);
INSERT INTO all_types (id, ratio, "Body") VALUES (9007199254740993, 'NaN', ''), (3, 'Infinity', NULL);
ALTER TABLE all_types DROP gone;
ALTER TABLE all_types ADD size INT GENERATED ALWAYS AS (length(body)) STORED;
CREATE INDEX by_words ON all_types USING text ("Body");
CREATE INDEX by_lexemes ON all_types USING gin (words);
CREATE INDEX by_trigrams ON all_types USING gin ("Body" gin_trgm_ops);
CREATE UNIQUE INDEX by_upper ON all_types (upper(body) DESC) INCLUDE (ok) WHERE mood = 'sad'::"Mood";
COMMENT ON TABLE all_types IS 'it''s all';
COMMENT ON COLUMN all_types.size IS 'added';
CREATE TABLE ids (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), a UUID UNIQUE DEFAULT UUID_V7(),
  b VARCHAR(26) UNIQUE DEFAULT ULID(), c UUID DEFAULT uuid_generate_v4(), who TEXT DEFAULT CURRENT_USER(), n INT);
INSERT INTO ids (n) SELECT generate_series(1, 250);
CREATE VIEW grouped AS SELECT id, mood, moods, code, body, at, price, 1 AS one, sum(amount) FROM all_types GROUP BY 1;
CREATE VIEW casts AS SELECT body, CAST(small AS DOUBLE) AS double, small::STRING AS s, at::DATETIME
  FROM default.all_types WHERE mood = CAST('sad' AS "Mood") -- a comment
;

CREATE SCHEMA app;
GRANT USAGE ON SCHEMA app TO PUBLIC;
SET search_path = app;
CREATE TYPE state AS ENUM ('new', 'done');
CREATE SEQUENCE tens INCREMENT 10;
CREATE SEQUENCE unused START 7;
CREATE TABLE "Teams" (id INT GENERATED ALWAYS AS IDENTITY (START WITH 5) PRIMARY KEY, name TEXT NOT NULL UNIQUE);
CREATE TABLE members (team INT REFERENCES "Teams" ON DELETE CASCADE, who TEXT, PRIMARY KEY (who, team));
CREATE TABLE posts (id SERIAL PRIMARY KEY, team INT, author TEXT DEFAULT current_user_id(), "State" state DEFAULT 'new',
  n INT DEFAULT nextval('tens'), parent INT REFERENCES posts DEFERRABLE INITIALLY DEFERRED);
CREATE SHARED TABLE log (line TEXT);
INSERT INTO "Teams" (name) VALUES ('a'), ('b'), ('c');
DELETE FROM "Teams" WHERE name = 'c';
INSERT INTO members VALUES (5, 'ann'), (6, 'bob');
INSERT INTO posts (team) VALUES (5), (6);
CREATE POLICY own ON members USING (who = CURRENT_USER());
CREATE POLICY of_team ON posts TO authenticated USING (team IN (SELECT team FROM members WHERE who = current_user_id()))
  WITH CHECK (author = current_user_id() AND EXISTS (SELECT 1 FROM members WHERE members.team = posts.team));
CREATE POLICY open ON posts AS RESTRICTIVE FOR DELETE USING (state = 'new'::state);
CREATE FUNCTION shout(t TEXT) RETURNS TEXT IMMUTABLE STRICT LANGUAGE sql AS 'SELECT upper(t)';
CREATE FUNCTION is_new(s state) RETURNS BOOLEAN LANGUAGE plpgsql AS $$ BEGIN RETURN s = 'new'; END $$;
CREATE FUNCTION all_posts(k INT DEFAULT least(1, 2)) RETURNS SETOF posts LANGUAGE sql SET search_path = app, public
  AS 'SELECT * FROM app.posts LIMIT k';
CREATE FUNCTION pairs() RETURNS TABLE (a INT, b TEXT) LANGUAGE sql AS $$ SELECT 1, 'x' $$;
CREATE FUNCTION twice(a INT, OUT b INT) LANGUAGE sql AS 'SELECT a * 2';
CREATE FUNCTION total() RETURNS BIGINT SECURITY DEFINER LANGUAGE sql AS 'SELECT count(*) FROM posts';
CREATE FUNCTION caller() RETURNS TEXT SECURITY DEFINER LANGUAGE sql AS 'SELECT current_user';
GRANT EXECUTE ON FUNCTION caller TO authenticated;
CREATE FUNCTION shout(n INT) RETURNS TEXT IMMUTABLE LANGUAGE sql AS $$ SELECT repeat('!', n) $$;
CREATE PROCEDURE halve(INOUT n INT) LANGUAGE sql AS 'SELECT n / 2';
CREATE FUNCTION note() RETURNS trigger SECURITY DEFINER LANGUAGE plpgsql
  AS $$ BEGIN INSERT INTO log VALUES (current_user_id() || NEW.id); RETURN NULL; END $$;
CREATE TRIGGER note AFTER INSERT OR UPDATE OF team ON posts FOR EACH ROW WHEN (NEW.state = 'new'::state)
  EXECUTE FUNCTION note();
CREATE TRIGGER disabled AFTER INSERT ON posts REFERENCING NEW TABLE added EXECUTE FUNCTION note('it''s', 1);
ALTER TABLE posts DISABLE TRIGGER disabled;
CREATE VIEW visible WITH (security_invoker) AS SELECT * FROM posts;
CREATE VIEW counted (team, how_many) WITH (security_invoker) AS SELECT teams.name, count(*) FROM teams JOIN visible v ON v.team = teams.id
  GROUP BY teams.id;
CREATE VIEW a_loud AS WITH posts AS (SELECT team FROM counted) SELECT shout(team) FROM posts;
CREATE VIEW a_position AS SELECT teams.id, last_value FROM "Teams", tens;
COMMENT ON VIEW visible IS 'a view';
RESET search_path;
