CREATE SCHEMA near; CREATE SCHEMA far; CREATE TYPE far.mood AS ENUM ('calm')
CREATE TABLE near.twin (n int); CREATE TABLE far.twin (n int); CREATE TABLE far.lone (n int)
INSERT INTO near.twin VALUES (1); INSERT INTO far.twin VALUES (2); INSERT INTO far.lone VALUES (3)
CREATE FUNCTION far.base() RETURNS int RETURN 10
CREATE FUNCTION near_first() RETURNS int LANGUAGE sql SET search_path = absent, near, far
  AS 'SELECT base() + twin.n FROM twin, lone'
CREATE FUNCTION far_first() RETURNS int LANGUAGE sql SET search_path = "$user", far, near, pg_temp
  AS 'SELECT base() + twin.n FROM twin, lone'
SELECT near_first(), far_first()
SELECT n FROM lone
CREATE FUNCTION on_path() RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = absent, near, far, public AS $$
  DECLARE m mood := 'calm'; k int;
  BEGIN
    INSERT INTO lone SELECT n FROM twin; EXECUTE 'SELECT sum(n) FROM lone' INTO k;
    RETURN concat_ws(' ', m, k, far_first(), current_schema(), current_schemas(false)::text);
  END $$
SELECT on_path()
SELECT on_path() FROM far.twin
CREATE TEMP TABLE lone (n int); SELECT far_first(); DROP TABLE lone
CREATE TABLE near.lone (n int); SELECT near_first()
CREATE FUNCTION builds() RETURNS void LANGUAGE plpgsql SET search_path = absent, near, far
  AS 'BEGIN CREATE TABLE built (m mood); CREATE VIEW shown AS SELECT n FROM twin; END'
SELECT builds()
SELECT n, (SELECT count(*) FROM near.built) FROM near.shown
CREATE FUNCTION copies() RETURNS trigger LANGUAGE plpgsql SET search_path = public, far, near
  AS 'BEGIN INSERT INTO lone VALUES (NEW.n + base()); RETURN NEW; END'
CREATE TRIGGER copies AFTER INSERT ON near.twin FOR EACH ROW EXECUTE FUNCTION copies()
INSERT INTO near.twin VALUES (5); SELECT max(n) FROM far.lone
ALTER FUNCTION near_first SET search_path = far, near; SELECT near_first()
ALTER FUNCTION near_first SET search_path = 'far,near'; SELECT near_first()
DROP FUNCTION near_first, absent()
DROP FUNCTION far_first(), copies
SELECT far_first()
DROP FUNCTION IF EXISTS near_first, absent(int, numeric(3, 1)), public.far_first()
DROP ROUTINE copies(), builds, on_path CASCADE
SELECT far_first()
DROP SCHEMA near, far CASCADE
