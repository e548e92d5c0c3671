CREATE TABLE marks (room int, local_time timestamp);
CREATE TABLE mark_requests (body text);
CREATE FUNCTION set_mark(r int) RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN UPDATE marks SET room = r;
  IF FOUND THEN RETURN true; END IF; INSERT INTO marks VALUES (r); RETURN false; END $$;
SELECT set_mark(1);
SELECT set_mark(1);
CREATE FUNCTION copy_mark() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  UPDATE marks SET local_time = NEW.body::timestamp; RETURN NEW; END $$;
CREATE TRIGGER copy_mark AFTER INSERT ON mark_requests FOR EACH ROW EXECUTE FUNCTION copy_mark();
INSERT INTO mark_requests VALUES ('2026-07-01 12:00+02');
TABLE marks;
DO $$ BEGIN RAISE '% % %', pg_typeof(1), current_schema(), (SELECT data_type FROM information_schema.columns
  WHERE table_schema = 'public' AND table_name = 'marks' AND column_name = 'room'); END $$;
