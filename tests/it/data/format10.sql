-- format10.tar.gz contains the backup of this namespace, written by a server whose newest data format was 10.
CREATE NAMESPACE old10;
CREATE SHARED TABLE old10.t (id INT PRIMARY KEY, s TEXT, d DECIMAL(10,2));
INSERT INTO old10.t VALUES (1, '0.123456789012', NULL), (2, '1.5', 1.5), (3, '0.00000000001', NULL);
INSERT INTO old10.t SELECT i, (-i)::TEXT, 0 FROM generate_series(10, 99) g(i);
CREATE UNIQUE INDEX by_product ON old10.t ((s::NUMERIC * 1000));
CREATE INDEX by_text ON old10.t ((s::NUMERIC::TEXT));
CREATE INDEX by_default ON old10.t ((coalesce(d, 0.12345)::TEXT));
CREATE INDEX by_positive ON old10.t (s) WHERE s::NUMERIC > 0;
CREATE INDEX by_constant ON old10.t ((s || '1'::NUMERIC));
CREATE INDEX by_cast ON old10.t ((s::NUMERIC));
CREATE INDEX by_varchar ON old10.t ((s::VARCHAR(3)));
CREATE INDEX by_char ON old10.t ((s::CHAR));
CREATE INDEX by_unlimited ON old10.t (upper(s::CHARACTER VARYING));
CREATE UNIQUE INDEX by_lower ON old10.t (lower(s)) WHERE d > 0;
CREATE USER TABLE old10.duplicates (id INT PRIMARY KEY, s TEXT);
INSERT INTO old10.duplicates VALUES (1, '0.00000000001'), (2, '0.00000000001');
CREATE UNIQUE INDEX by_tiny ON old10.duplicates (s) WHERE s::NUMERIC > 0;
