-- Accounts and content for development. `kalam dev` runs this file on a new database, and production never does.
CREATE USER 'ada' WITH PASSWORD 'Try-KalamDB-1' EMAIL 'ada@example.com';
CREATE USER 'grace' WITH PASSWORD 'Try-KalamDB-1' EMAIL 'grace@example.com';

EXECUTE AS USER 'ada' (INSERT INTO app.memories (body) VALUES ('I am a vegetarian'), ('I live in Oslo'));
EXECUTE AS USER 'ada' (INSERT INTO app.notes (name, body)
  VALUES ('house.md', 'The spare key is with Mrs Okafor. If a radiator stays cold, open the blue valve.'));
EXECUTE AS USER 'grace' (INSERT INTO app.memories (body) VALUES ('I prefer short answers'));
