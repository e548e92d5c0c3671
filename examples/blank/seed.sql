-- Accounts and content for development. `kalam dev` runs this file on a new database, and production never does.
CREATE USER 'ada' WITH PASSWORD 'Try-KalamDB-1' EMAIL 'ada@example.com';
CREATE USER 'grace' WITH PASSWORD 'Try-KalamDB-1' EMAIL 'grace@example.com';

-- EXECUTE AS USER 'ada' (INSERT INTO app.notes (body) VALUES ('Hello'));
