// Compares the loops, records, dynamic statements and set-returning functions of PL/pgSQL with PostgreSQL.
import { compareNative } from '../lib/pgnative.js';

const variables = "s text := ''; n int; m int; a int[]; r record; q record; w t%ROWTYPE; c t.code%TYPE; k c%TYPE;";
const plpgsql = (header: string, body: string) =>
  `CREATE FUNCTION ${header} LANGUAGE plpgsql AS $$ DECLARE ${variables} BEGIN ${body}; END $$`;

const tables = [
  "CREATE FUNCTION rounded() RETURNS SETOF int LANGUAGE plpgsql AS 'BEGIN NULL; RETURN QUERY SELECT 1.6; END'",
  "CREATE TYPE mood AS ENUM ('sad', 'happy')",
  'CREATE TABLE t (id INT PRIMARY KEY, code VARCHAR(3), feel mood, tags TEXT[], doc JSONB, price NUMERIC(5, 2))',
  `INSERT INTO t VALUES (1, 'a', 'sad', '{x,y}', '{"k": 1}', 1.5), (2, 'b', 'happy', NULL, NULL, NULL)`,
  'CREATE TABLE log (x INT PRIMARY KEY)',
  'CREATE SEQUENCE counter',
  plpgsql('upto(z int) RETURNS SETOF int STRICT', 'FOR i IN 1..z LOOP RETURN NEXT i; END LOOP'),
  plpgsql('arrays() RETURNS SETOF int[]', "RETURN NEXT '{1,2}'; RETURN NEXT NULL; RETURN; RETURN NEXT '{}'"),
  plpgsql(
    'pairs(z int) RETURNS TABLE (id int, label text)',
    `id := z; RETURN NEXT; RETURN QUERY SELECT t.id, code::text FROM t ORDER BY id DESC; label := found; RETURN NEXT;
     RETURN QUERY EXECUTE 'SELECT $1, $2' USING z + 1, 'u'`,
  ),
  plpgsql(
    'renamed() RETURNS SETOF t',
    "FOR r IN SELECT * FROM t ORDER BY id LOOP r.code := 'z'; RETURN NEXT r; END LOOP",
  ),
  plpgsql(
    'matches(bpchar, mood) RETURNS int',
    "SELECT id INTO n FROM t WHERE code::char(5) = $1 AND $2 < 'happy'; NULL; RETURN n",
  ),
  plpgsql('halves(OUT lo int, INOUT hi int)', 'lo := hi / 2; hi := hi - lo'),
  plpgsql('down(z int) RETURNS SETOF int', 'RETURN NEXT z; IF z > 0 THEN RETURN QUERY SELECT down(z - 1); END IF'),
  plpgsql('mismatch() RETURNS SETOF int', 'NULL; RETURN QUERY SELECT 1, 2'),
  plpgsql('stable_write() RETURNS void STABLE', "EXECUTE 'TRUNCATE log'"),
  "CREATE FUNCTION added(z int) RETURNS SETOF log LANGUAGE sql AS 'INSERT INTO log VALUES (z), (z + 1) RETURNING *'",
  "CREATE FUNCTION ids() RETURNS SETOF int LANGUAGE sql SECURITY DEFINER AS 'SELECT id FROM t ORDER BY id'",
  'CREATE TABLE padded (v TEXT)',
  plpgsql('pad() RETURNS trigger', "WHILE length(NEW.v) < 900 LOOP NEW.v := NEW.v || '.'; END LOOP; RETURN NEW"),
  'CREATE TRIGGER pad BEFORE INSERT ON padded FOR EACH ROW EXECUTE FUNCTION pad()',
];

// Turns each body into a function that returns `s`, and calls it as a whole statement and inside an expression.
const calls = (...bodies: string[]) =>
  bodies.flatMap((body) => {
    const name = `f${tables.length}`;
    tables.push(plpgsql(`${name}() RETURNS text`, `${body}; RETURN s`));
    return [`SELECT ${name}() /* ${body} */`, `SELECT ${name}() || '' AS s`];
  });

const queries = {
  loops: [
    ...calls(
      'n := 0; LOOP n := n + 1; CONTINUE WHEN n = 2; EXIT WHEN n > 4; s := s || n; END LOOP',
      'FOR n IN REVERSE 9..1.6 BY 3 LOOP s := s || n; n := 0; END LOOP; s := concat(s, n, found)',
      'FOR i IN 2147483646..2147483647 LOOP s := s || i; END LOOP; FOR i IN 1..0 LOOP END LOOP; s := s || found',
      '<<o>> FOR i IN 1..3 LOOP FOR i IN 1..3 LOOP CONTINUE o WHEN i > o.i; s := s || i || found; END LOOP; END LOOP o',
      '<<b>> BEGIN WHILE true LOOP DECLARE z int; BEGIN s := concat(s, z, 0); z := 1; EXIT b WHEN length(s) > 2; END; END LOOP; s := 1; END',
      "FOREACH n IN ARRAY '{{1,2},{3,NULL}}'::int[] LOOP s := concat(s, n, ','); END LOOP",
      "FOREACH a SLICE 1 IN ARRAY '{{1,2},{3,4}}'::int[] LOOP s := s || a::text; END LOOP",
      'FOREACH n, m IN ARRAY ARRAY[(1, 2), (3, 4)] LOOP s := s || n * m; END LOOP',
      'FOR n, c IN SELECT id, code FROM t ORDER BY id LOOP s := s || n || c; END LOOP; s := s || n',
      'n := 1; FOR n IN SELECT id FROM t WHERE false LOOP END LOOP; s := concat(n, found)',
      `FOR i IN 1..5 LOOP BEGIN BEGIN INSERT INTO log VALUES (i); CONTINUE WHEN i = 1; EXIT WHEN i = 3; n := 1 / (i - 2);
         EXCEPTION WHEN unique_violation THEN END; EXCEPTION WHEN OTHERS THEN CONTINUE; END; END LOOP;
       m := 0; FOR n IN DELETE FROM log RETURNING x LOOP m := m + n; END LOOP; s := m`,
    ),
    "INSERT INTO padded VALUES ('a'), ('b') RETURNING md5(v)",
  ],
  'values survive the release of memory': calls(
    `SELECT * INTO q FROM t WHERE id = 1;
     BEGIN BEGIN RAISE 'kept'; EXCEPTION WHEN OTHERS THEN
       FOR r IN SELECT g, repeat('x', g) AS v FROM generate_series(1, 900) g LOOP s := md5(s || r.v); END LOOP; RAISE;
     END; EXCEPTION WHEN OTHERS THEN s := s || SQLERRM || (q.feel < 'happy'); END`,
  ),
  CASE: calls(
    "FOR i IN 1..4 LOOP CASE i WHEN 1, 3 THEN s := s || 'o'; WHEN 2 THEN ELSE s := s || 'e'; END CASE; END LOOP",
    "CASE WHEN n > 0 THEN s := 'a'; WHEN n IS NULL THEN s := CASE WHEN true THEN 'b' END; END CASE",
    "CASE nextval('counter') WHEN 0 THEN s := 0; WHEN 1 THEN s := 1; WHEN 2 THEN s := 2; END CASE",
  ),
  records: calls(
    "<<b>> DECLARE z record; BEGIN SELECT 'a'::char(3) AS v INTO z; s := matches(b.z.v, 'sad'); END",
    `FOR r IN SELECT * FROM t ORDER BY id LOOP
       q := r; s := concat(s, q.feel < 'happy', r.tags[1], r.doc ->> 'k', r.price, r, to_jsonb(r), r IS NULL); END LOOP`,
    "SELECT 1 AS v INTO r; s := r.v + 1; SELECT 'x' AS v INTO r; s := s || upper(r.v); r := ROW(5, 6); s := s || r.f2",
    'SELECT * INTO r FROM t WHERE false; s := concat(r.id, r IS NULL); r.price := 1.239; s := s || r.price',
    "w.id := '7'; SELECT 'q', 2 INTO w.code, w.price; s := w; SELECT * INTO r FROM t WHERE id = 1; w := r; s := s || w.id",
  ),
  EXECUTE: [
    ...calls(
      "EXECUTE 'SELECT id, $2 FROM t WHERE feel > $1;' INTO n, c USING 'sad'::mood, 'u'; s := concat(n, c, found)",
      "EXECUTE format('UPDATE %I SET code = code', 't'); GET DIAGNOSTICS n = ROW_COUNT; EXECUTE 'SELECT 1'; s := n",
      "FOR r IN EXECUTE 'SELECT id FROM t WHERE id = ANY($1)' USING ARRAY[2] LOOP s := s || r.id; END LOOP",
      "BEGIN EXECUTE 'SELEC'; EXCEPTION WHEN syntax_error THEN s := 'caught'; END",
    ),
    `DO $$ DECLARE r record; BEGIN FOR r IN SELECT tablename FROM pg_tables WHERE tablename IN ('t', 'log') LOOP
       EXECUTE format('CREATE TABLE %I (v text)', r.tablename || '2');
       EXECUTE format('INSERT INTO %I VALUES ($1)', r.tablename || '2') USING r.tablename; END LOOP; END $$`,
    'SELECT * FROM t2, log2',
  ],
  'functions that return rows': [
    'SELECT upto(3)',
    'SELECT * FROM upto(NULL)',
    'SELECT id, u FROM t, upto(id) u ORDER BY 1, 2',
    'SELECT sum(u)::text FROM upto(50000) u',
    'SELECT * FROM arrays()',
    'SELECT * FROM pairs(7) WITH ORDINALITY',
    'SELECT id, code::text, tags FROM renamed() ORDER BY feel DESC',
    'SELECT * FROM halves(7)',
    'SELECT * FROM down(3)',
    'SELECT id, x FROM t, added(10) ORDER BY 1, 2',
    'SELECT id, x FROM t LEFT JOIN added(20) ON x > id ORDER BY 1, 2',
    'INSERT INTO log SELECT * FROM ids()',
    'SELECT x FROM log WHERE x IN (SELECT ids()) ORDER BY x',
    'CREATE VIEW listed AS SELECT * FROM pairs(1)',
    'SELECT * FROM listed',
  ],
};

const invalid = [
  'EXIT',
  '<<b>> BEGIN CONTINUE b; END',
  'LOOP END LOOP x',
  'z := 1',
  'RETURN NEXT 1',
  "RAISE '%'",
  'IF true THEN',
];
const errors = [
  ...invalid.map((body) => `DO $$ BEGIN ${body}; END $$`),
  ...calls(
    'CASE 1 WHEN 2 THEN END CASE',
    'FOR i IN 1..n LOOP END LOOP',
    'FOR i IN 1..2 BY 0 LOOP END LOOP',
    'FOREACH n IN ARRAY a LOOP END LOOP',
    'FOREACH a SLICE 2 IN ARRAY ARRAY[1] LOOP END LOOP',
    's := r.id',
    'SELECT 1 AS v INTO r; s := r.id',
    "SELECT * INTO r FROM t; r.feel := 'other'",
    "k := 'long'",
    'EXECUTE NULL',
    "EXECUTE 'SELECT $1'",
    "EXECUTE 'SELECT id FROM t' INTO STRICT n",
    "EXECUTE 'COMMIT'",
  ),
  'SELECT * FROM mismatch()',
  'SELECT * FROM rounded()',
  'SELECT stable_write()',
];

compareNative('control flow in PL/pgSQL', tables, queries, errors);
