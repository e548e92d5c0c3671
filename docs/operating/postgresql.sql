-- Prints the tables and indexes of a PostgreSQL database as statements for KalamDB:
--
--     psql -At -v namespace=shop -v owner=user_id shop -f postgresql.sql > shop.sql
--
-- A table that has the column named by `owner` becomes a USER table without that column. The others become SHARED.
WITH relation AS (
  SELECT c.oid, c.relname, EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attname = :'owner') AS is_owned
  FROM pg_class c WHERE c.relkind IN ('r', 'p') AND NOT c.relispartition AND c.relnamespace = 'public'::regnamespace
), line AS (
  SELECT a.attrelid AS oid, a.attnum AS place, format('%I ', a.attname) ||
    CASE
      -- Generated keys are 64-bit numbers, so the columns that reference them must be too.
      WHEN a.atttypid IN ('int2'::regtype, 'int4'::regtype) AND EXISTS (
        SELECT FROM pg_constraint k WHERE k.conrelid = a.attrelid AND k.contype IN ('p', 'f') AND a.attnum = ANY (k.conkey)
      ) THEN 'BIGINT'
      WHEN a.attndims > 1 THEN 'JSON'
      WHEN e.typnamespace <> 'pg_catalog'::regnamespace OR e.typcategory IN ('I', 'G', 'V', 'R')
        OR e.typname IN ('money', 'xml', 'tsvector') THEN CASE WHEN t.typcategory = 'A' THEN 'TEXT[]' ELSE 'TEXT' END
      ELSE format_type(a.atttypid, a.atttypmod)
    END || CASE WHEN a.attnotnull THEN ' NOT NULL' ELSE '' END ||
    CASE
      WHEN a.attidentity <> '' OR pg_get_expr(d.adbin, d.adrelid) LIKE 'nextval(%' THEN ' DEFAULT SNOWFLAKE_ID()'
      WHEN a.atthasdef THEN ' DEFAULT ' || regexp_replace(pg_get_expr(d.adbin, d.adrelid), '::[\w ."]+(\[\])?$', '')
      ELSE ''
    END AS text
  FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
    JOIN pg_type e ON e.oid = CASE WHEN t.typcategory = 'A' AND t.typelem <> 0 THEN t.typelem ELSE t.oid END
    LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
  WHERE a.attnum > 0 AND NOT a.attisdropped AND a.attname <> :'owner'
  UNION ALL
  SELECT conrelid, 9999, pg_get_constraintdef(oid) FROM pg_constraint
  WHERE contype IN ('p', 'u', 'c') AND pg_get_constraintdef(oid) !~ format('^(PRIMARY KEY|UNIQUE) \(%s\)$', :'owner')
), index AS (
  -- KalamDB scans an index in both directions, so DESC is omitted. Unsupported indexes are printed as comments.
  SELECT r.relname, pg_get_indexdef(indexrelid) AS text, indisunique, quote_ident(c.relname) AS name,
    indpred IS NULL AND indexprs IS NULL AND indnatts = indnkeyatts AND indnatts <= 8 AND amname = 'btree' AS is_known,
    (SELECT string_agg(quote_ident(attname), ', ' ORDER BY place)
      FROM unnest(indkey::int2[]) WITH ORDINALITY k (attnum, place) JOIN pg_attribute a USING (attnum)
      WHERE attrelid = indrelid AND attname <> :'owner') AS columns
  FROM pg_index i JOIN relation r ON r.oid = indrelid JOIN pg_class c ON c.oid = indexrelid JOIN pg_am m ON m.oid = relam
  WHERE NOT EXISTS (SELECT FROM pg_constraint WHERE conindid = indexrelid)
), statement AS (
  SELECT relname, 1 AS place, format(E'CREATE TABLE %I.%I (\n  %s\n) WITH (TYPE = ''%s'');', :'namespace', relname,
    string_agg(text, E',\n  ' ORDER BY place, text), CASE WHEN is_owned THEN 'USER' ELSE 'SHARED' END) AS text
  FROM relation JOIN line USING (oid) GROUP BY relname, is_owned
  UNION ALL
  SELECT relname, 2, CASE WHEN is_known
    THEN format('CREATE %sINDEX %s ON %I.%I (%s);', CASE WHEN indisunique THEN 'UNIQUE ' END, name, :'namespace', relname, columns)
    ELSE '-- not supported: ' || text END
  FROM index WHERE columns IS NOT NULL OR NOT is_known
)
-- Keys and indexes of a USER table apply per user, so the owner column is removed from them.
SELECT CASE WHEN text ~ '^--' THEN text ELSE regexp_replace(text, format('\m%s, |, %1$s\M', :'owner'), '', 'g') END
FROM statement ORDER BY relname, place;
